#!/bin/sh
# run.sh MODULE: runs a part of the driver, and again after a crash. A container's back-off would slow the tests.
export PYTHONPATH=/opt PYTHONPYCACHEPREFIX=/storage/pycache
trap 'kill $!; wait; exit 0' TERM
while sleep 0.1; do
    python3 -m "loop_csi.$1" &
    wait
done
