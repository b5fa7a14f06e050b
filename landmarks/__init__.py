"""3D expression landmarks (SkyReels-A1 §3.2): records, their metric geometry, retargeting and drawing."""

if __name__ == "landmarks":  # imported by its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
