"""Which of a user's files count as setting something up on import."""

import pytest

from faceloom.host.import_effects import may_have_import_effects


@pytest.mark.parametrize(
    ("code", "has_effects"),
    [
        ("import math, numpy.linalg as la\nfrom torch import nn", False),
        ("import helper\nfrom helper import TABLE\nfrom . import sibling\nfrom .sibling import name", False),
        ("import math, seeding", True),
        ("from seeding.models import net", True),
        ("def fetch():\n    import seeding", True),
        ("def run():\n    np.random.seed(0)", False),
        ("np.random.seed(0)", True),
        ("limits = [Limit('dark', 'luma')]", False),
        ("limits = [Limit(choose())]", True),
        ("@torch.no_grad()\ndef run(): pass", False),
        ("@dataclass(frozen=True)\nclass Box:\n    @property\n    def area(self): pass", False),
        ("@register\nclass Mine: pass", True),
        ("class Mine:\n    @seeded(0)\n    def run(self): pass", True),
        ("def run(folder=Path('.')): pass", False),
        ("def run(folder=tempfile.mkdtemp()): pass", True),
        ("run = lambda folder=tempfile.mkdtemp(): folder", True),
        ("class Mine:\n    def __call__(self, window): pass", False),
        ("class Mine(metaclass=Seeding): pass", True),
        ("class Base:\n    def __init_subclass__(cls): pass", True),
        ("\x7fELF\0", True),
    ],
)
def test_only_definitions_and_known_imports_are_harmless(tmp_path, code, has_effects):
    files = {name: tmp_path / f"{name}.py" for name in ("mine", "helper")}
    files["mine"].write_text(code)
    files["helper"].write_text("TABLE = [1, 2]")
    assert may_have_import_effects(files) == has_effects
