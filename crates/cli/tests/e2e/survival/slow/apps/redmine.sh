#!/usr/bin/env bash
# Redmine is an issue tracker on Rails. Its data here is an issue with an attachment.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/steps.sh"

api() { call "$@" --user "admin:${password:?}"; }

front_page() { has '<title>Redmine</title>' call /; }

version() { call /version.txt; }

write() {
  local token
  api /projects.json --json '{"project": {"name": "Shop", "identifier": "shop"}}' --output /dev/null
  token=$(api '/uploads.json?filename=note.txt' --header 'Content-Type: application/octet-stream' --data-binary "$TEXT" | jq -e .upload.token)
  issue=$(api /issues.json --json "{\"issue\": {\"project_id\": \"shop\", \"subject\": \"$TEXT\", \"uploads\": [{\"token\": $token}]}}" | jq -e .issue.id)
  attachment=$(api "/issues/$issue.json?include=attachments" | jq -e '.issue.attachments[0].id')
}

stored() { api /issues.json; }

votes() { floe exec -job db psql -U postgres app -Atc "SELECT votes FROM issues WHERE subject = '$TEXT'"; }

delete() { api "/issues/$issue.json" --request DELETE; }

uploaded() { request "/attachments/download/$attachment" --user "admin:$password"; }

follow redmine postgres17 SECRET_KEY_BASE PGPASSWORD
