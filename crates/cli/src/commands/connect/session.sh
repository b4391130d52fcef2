# shellcheck shell=sh
# Usage: sh -c SCRIPT sh DIRECTORY ssh ARGUMENT...
# Runs ssh until standard input ends, as it does when floe exits or is killed, and then removes the socket directory. Standard output is a socket, which
# ssh both reads and writes. ssh ignores Ctrl-C, so that a command can still release a lock or forward the signal.
trap '' INT QUIT
directory=$1
shift
"$@" <&1 &
trap '' HUP TERM
exec >/dev/null 2>&1
read -r _
kill "$!"
wait
rm -rf -- "$directory"
