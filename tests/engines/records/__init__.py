"""Tests of `engines/records`, on a simulated store in virtual time."""
