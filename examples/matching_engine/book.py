# book.py
import json
import re


class Book:
    def __init__(self):
        self.waiting = {
            "buy": [],
            "sell": [],
        }  # [price, quantity, owner], the best price first, and the oldest first at one price

    def apply(self, order, at_ms):
        if not re.fullmatch(rb"\w+ (buy|sell) [1-9]\d{0,8} [1-9]\d{0,8}", order):
            return [b"rejected: expected OWNER buy|sell QUANTITY PRICE, in whole numbers"]
        owner, side, quantity, price = order.decode().split()
        quantity, price = int(quantity), int(price)
        others = self.waiting["sell" if side == "buy" else "buy"]
        outputs = []
        while quantity and others and (others[0][0] <= price if side == "buy" else others[0][0] >= price):
            best = others[0]
            traded = min(quantity, best[1])
            outputs.append(f"{owner} and {best[2]} trade {traded} at {best[0]}".encode())
            quantity -= traded
            best[1] -= traded
            if not best[1]:
                others.pop(0)
        if quantity:
            own = self.waiting[side]
            own.append([price, quantity, owner])
            own.sort(
                key=lambda entry: -entry[0] if side == "buy" else entry[0]
            )  # a stable sort keeps the time
            outputs.append(f"{owner} waits with {quantity} at {price}".encode())
        return outputs

    def dump(self):
        return json.dumps(self.waiting).encode()

    def load(self, saved):
        self.waiting = json.loads(saved)
