"""The TLS options of a URL, and the context with which an engine's client checks its server."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.net.tls import Reloader

TLS_FILE_OPTIONS: Final = ("tls_ca", "tls_certificate", "tls_key")
TLS_OPTIONS: Final = ("tls", *TLS_FILE_OPTIONS)


@dataclass(frozen=True)
class ClientTls:
    """Paths of PEM files. They are first read by `context`."""

    ca: str = ""  # empty: the system's authorities
    certificate: str | None = None
    key: str | None = None
    verify: bool = True  # False: any server certificate is accepted
    check_hostname: bool = True

    @classmethod
    def from_options(cls, options: Mapping[str, str]) -> ClientTls | None:
        """Read TLS_OPTIONS. None: no TLS. Raises InvalidInput."""
        ca, certificate, key = files = [options.get(name, "") for name in TLS_FILE_OPTIONS]
        if key and not certificate:
            raise InvalidInput(
                "tls_certificate", "is missing", "specify the certificate that belongs to tls_key"
            )
        match options.get("tls", "1" if any(files) else "0"):
            case "1":
                # Without tls_key, the key is in the certificate's file.
                return cls(ca, certificate or None, key or certificate or None)
            case "0" if not any(files):
                return None
            case other:
                raise InvalidInput(
                    "tls", f"{other[:20]!r} is not a valid value here", "use tls=1, or omit the option"
                )

    def context(self) -> ssl.SSLContext:
        """The context for a new connection; another object after the files changed. Raises InvalidInput until they have loaded once."""
        return self._reloader.current()

    def blocking_context(self) -> ssl.SSLContext:
        """Like `context`, for `wrap_socket`. gevent replaces the class of contexts, and older ones don't fit its sockets."""
        context: object = self.context()
        return context if isinstance(context, ssl.SSLContext) else replace(self).context()

    @cached_property
    def _reloader(self) -> Reloader[ssl.SSLContext]:
        return Reloader((Path(file) for file in (self.certificate, self.key, self.ca) if file), self._load)

    def _load(self) -> ssl.SSLContext:
        try:
            # Loading the system's authorities is slow.
            context = (
                checking_context(self.ca or None)
                if self.verify or self.ca
                else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            )
        except OSError as error:  # includes ssl.SSLError
            raise _unusable("tls_ca", self.ca, error) from error
        context.check_hostname = self.verify and self.check_hostname
        if not self.verify:
            context.verify_mode = ssl.CERT_NONE
        if self.certificate:
            try:
                context.load_cert_chain(self.certificate, self.key, password="")  # or OpenSSL prompts
            except OSError as error:
                files = (
                    self.certificate
                    if self.key in (None, self.certificate)
                    else f"{self.certificate} with {self.key}"
                )
                raise _unusable("tls_certificate", files, error) from error
        return context


def _unusable(option: str, files: str, error: OSError) -> InvalidInput:
    key = "" if option == "tls_ca" else ", and its unencrypted key with tls_key"
    return InvalidInput(
        option, f"{files} cannot be used: {error}", f"specify a readable PEM file in UTF-8{key}"
    )


def checking_context(authorities: str | None = None, *, inline: str | None = None) -> ssl.SSLContext:
    """A context that checks the server's name, dates and chain: against the PEM file `authorities` or the PEM text `inline`,
    else against the system's authorities. Raises OSError for a file that cannot be read or is not PEM."""
    context = ssl.create_default_context(cafile=authorities, cadata=inline)
    if authorities or inline:
        # Since Python 3.13 the default also requires key identifiers. Many private authorities lack them, such as those of
        # Kubernetes 1.16. An authority that the user names is trusted as it is.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
