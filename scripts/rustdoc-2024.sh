#!/usr/bin/env bash
# Rustdoc for the doctests. In edition 2024, which a new package has, it links the examples of a crate once instead of one by one.
# An example with a durable class needs the attribute `standalone_crate`, or all others would open its storage.
[[ " $* " == *" --test "* ]] || exec rustdoc "$@"
exec rustdoc "${@/#--edition=2021/--edition=2024}"
