#!/usr/bin/env bash
# Rustdoc for the doctests. In edition 2024, which a new package has, it links the examples of a crate once instead of one by one.
exec rustdoc "${@/#--edition=2021/--edition=2024}"
