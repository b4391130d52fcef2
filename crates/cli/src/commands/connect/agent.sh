# shellcheck shell=sh
# Runs on the server for as long as a command's SSH connection lasts. It arrives on the standard input of `sh -s`, after `set -- WANTS_TOKEN [PORT]`.
# It prints the API's port and the operator token, and prints them again for each line of input.
PATH=$PATH:/run/current-system/sw/bin
port=${2:-$({ tr -d ' \n' </etc/floe/agent.json; } 2>/dev/null | sed -n 's/.*"ports":{[^}]*"http":\([0-9]*\).*/\1/p')}
port=${port:-4646}
while :; do
  token=
  if [ "$1" = true ]; then token=$(cat "/run/floe/tokens/$port" 2>/dev/null); fi
  printf '\nfloe-agent %s %s\n' "$port" "$token"
  read -r _ || exit 0
done
