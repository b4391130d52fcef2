#!/bin/sh
# Records each signal in /records/NAME, and whether the process still lives 1, 7 and 14 seconds after it.
[ ! -e "/records/$1" ] || exec sleep 86400
record() {
  echo "$1"
  for seconds in 1 7 14; do
    (sleep $seconds && echo "alive-$seconds") &
  done
}
trap 'record TERM' TERM
trap 'record USR1' USR1
trap 'record HUP' HUP
exec >"/records/$1"
while :; do
  sleep 86400 &
  wait
done
