#!/usr/bin/env bash
# WordPress runs on Apache and PHP. Its data here is a post and a file in the media library.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/steps.sh"

# usage: api ROUTE [CURL_ARGUMENT...]. Logs in as a browser does.
api() {
  local nonce
  call /wp-login.php --cookie-jar cookies --data "log=admin&pwd=$password" --output /dev/null
  nonce=$(call '/wp-admin/admin-ajax.php?action=rest-nonce' --cookie cookies)
  call "/?rest_route=/wp/v2/$1" --cookie cookies --header "X-WP-Nonce: $nonce" "${@:2}"
}

front_page() { has '<title>A site on floe</title>' call /; }

version() {
  local page
  page=$(call /)
  if [[ $page == *'<meta name="votes">'* ]]; then echo 2; else echo 1; fi
}

write() {
  post=$(api posts --data "title=$TEXT&status=publish" | jq -e .id)
  echo "$TEXT" >note.txt
  api media --form file=@note.txt >media.json
}

stored() { call /; }

votes() {
  floe exec -job db sh -c "MYSQL_PWD=\$MARIADB_ROOT_PASSWORD mariadb app -Ne 'SELECT votes FROM wp_posts WHERE ID = $post'"
}

delete() {
  api "posts/$post&force=true" --request DELETE --output /dev/null
  api "media/$(jq -e .id media.json)&force=true" --request DELETE --output /dev/null
}

uploaded() { request "/$(jq -er .source_url media.json | cut -d/ -f4-)"; }

follow wordpress mariadb11-8 SECRET_KEY MYSQL_PASSWORD
