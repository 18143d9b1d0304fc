"""A state machine whose outputs quote a dependency. Fixtures contain this file's checksum, so never edit it."""


class Quoting:
    def __init__(self, quote):
        self.quote = quote  # stands for a function of the dependency
        self.text = b""

    def apply(self, order, at_ms):
        self.text += order
        return [self.quote(self.text)]

    def dump(self):
        return self.text

    def load(self, saved):
        self.text = saved
