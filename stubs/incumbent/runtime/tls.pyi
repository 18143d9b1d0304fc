from incumbent import TlsFiles

__all__ = ["TlsFiles"]
