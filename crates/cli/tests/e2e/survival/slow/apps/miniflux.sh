#!/usr/bin/env bash
# Miniflux is a feed reader in Go. Its data here is a category.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/steps.sh"

api() { call "$@" --user "admin:${password:?}"; }

front_page() { has 'Sign In - Miniflux' call /; }

version() {
  local page
  page=$(call /)
  if [[ $page == *'Login with passkey'* ]]; then echo 2; else echo 1; fi
}

write() { category=$(api /v1/categories --json "{\"title\": \"$TEXT\"}" | jq -e .id); }

stored() { api /v1/categories; }

votes() { floe exec -job db psql -U postgres app -Atc "SELECT votes FROM categories WHERE title = '$TEXT'"; }

delete() { api "/v1/categories/$category" --request DELETE; }

follow miniflux postgres17 ADMIN_PASSWORD PGPASSWORD
