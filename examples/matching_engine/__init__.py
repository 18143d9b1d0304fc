"""Its source is `incumbent.demo.matching_engine`; this folder has its tutorial, and the command for a checkout."""
