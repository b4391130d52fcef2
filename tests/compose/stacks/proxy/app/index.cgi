#!/bin/sh
[ "$REQUEST_METHOD" = GET ] || printf '%s\n' "$(head -c "$CONTENT_LENGTH")" >>/data/notes
printf 'Content-Type: text/plain\r\n\r\n%s\ncode-1\n' "$APP_SECRET"
cat /data/notes
