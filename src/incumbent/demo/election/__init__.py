"""`incumbent demo`: makes the leaders of three real processes fail, and checks what happened."""
