#!/bin/bash
# The test's way into a machine: runs each line of the second serial port as a script, and answers with a line.
# Both are in base64. The answer is the script's output, after its exit status.
exec 3<>/dev/ttyS1
stty raw -echo <&3
export HOME=/root DEBIAN_FRONTEND=noninteractive
cd || exit
echo ready >&3
while read -r line <&3; do
    output=$(bash -euo pipefail -c "$(base64 -d <<<"$line")" 2>&1 </dev/null 3>&-)
    echo "$? $(base64 -w0 <<<"$output")" >&3
done
