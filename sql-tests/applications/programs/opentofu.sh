#!/bin/bash
# OpenTofu (Go) keeps its state in the database. Four users apply to one workspace, under its advisory lock.
. "$(dirname "$0")/../common.sh"
from_conda opentofu 1.11.5
new_database
watch_errors
export PG_CONN_STR=$DATABASE_URL CHECKPOINT_DISABLE=1 TF_INPUT=0 HOME=$work TF_CLI_CONFIG_FILE=/dev/null
cat >main.tf <<'END'
terraform {
  backend "pg" {}
}
resource "terraform_data" "machine" {
  count = 5
  input = "machine ${count.index}"
}
END
step initialise tofu init
step "a workspace" tofu workspace new staging
apply() { tofu apply -auto-approve -lock-timeout=120s -target "terraform_data.machine[$1]"; }
step "four users apply" together apply
expect resources 4 "$(tofu state list | wc -l)"
step destroy tofu destroy -auto-approve
step "another workspace" tofu workspace new production
step "delete the first" tofu workspace delete staging
expect workspaces production "$(sql -c "SELECT name FROM terraform_remote_state.states WHERE name <> 'default'")"
