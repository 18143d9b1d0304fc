"""The cluster that threads, other event loops and forked children share."""
