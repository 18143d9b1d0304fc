# check.py
from book import Book
from incumbent.recipes.standby.check import check_state_machine

if __name__ == "__main__":
    check_state_machine(Book, [b"ann sell 5 101", b"bob sell 5 100", b"cid buy 7 101"])
    print("the same book in both")
