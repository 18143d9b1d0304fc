"""The programs behind `incumbent demo`: a plain `election`, a `cache`, a `matching_engine` and a `message_log`."""
