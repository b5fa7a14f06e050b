"""Operations on Arrow tables and arrays that PyArrow lacks."""
