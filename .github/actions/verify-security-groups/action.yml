name: Verify security groups
description: Comments on what a Terraform or OpenTofu plan opens and closes, and fails on new openings.
inputs:
  plan:
    description: The plan as JSON or in binary form, or a directory that Terragrunt filled with plans.
    required: true
  source-dir:
    description: The directory of the configuration, if it is not beside the plan.
    default: ""
  policy:
    description: A file with denied rows and waivers.
    default: ""
  fail-on:
    description: The lowest severity that fails the step.
    default: high
  strict:
    description: Whether to fail for what the plan does not show, such as the groups of other stacks.
    default: "false"
  allow-missing-units:
    description: Whether to pass although some units of Terragrunt left no plan.
    default: "false"
  name:
    description: The stack's name. Each name has its own comment. The default is the plan's path.
    default: ""
  comment:
    description: Whether to comment on a pull request that changes traffic or fails. The job summary always has the report.
    default: "true"
  code-scanning:
    description: Whether to upload all openings to code scanning.
    default: "false"
  version:
    description: The release of kvctl. The default is the one that this action belongs to.
    default: ""
  sha256:
    description: The checksum that kvctl must have, in addition to the one that its release lists.
    default: ""
  token:
    description: The token for downloading kvctl, commenting and uploading.
    default: ${{ github.token }}
outputs:
  exit-code:
    description: The exit code of kvctl, which is 0 for a pass, 10 for findings and 11 for an unknown result.
    value: ${{ steps.verify.outputs.exit-code }}
  report:
    description: The path of the report in Markdown.
    value: ${{ steps.verify.outputs.report }}
runs:
  using: composite
  steps:
    - id: verify
      shell: bash
      run: PYTHONPATH="$GITHUB_ACTION_PATH/.." python3 -B "$GITHUB_ACTION_PATH/verify_plan.py"
      env:
        INPUT_PLAN: ${{ inputs.plan }}
        INPUT_SOURCE_DIR: ${{ inputs.source-dir }}
        INPUT_POLICY: ${{ inputs.policy }}
        INPUT_FAIL_ON: ${{ inputs.fail-on }}
        INPUT_STRICT: ${{ inputs.strict }}
        INPUT_ALLOW_MISSING_UNITS: ${{ inputs.allow-missing-units }}
        INPUT_NAME: ${{ inputs.name }}
        INPUT_COMMENT: ${{ inputs.comment }}
        INPUT_CODE_SCANNING: ${{ inputs.code-scanning }}
        INPUT_VERSION: ${{ inputs.version }}
        INPUT_SHA256: ${{ inputs.sha256 }}
        INPUT_TOKEN: ${{ inputs.token }}
        # The first is empty if the workflow names the action by a local path.
        RELEASE_REPOSITORY: ${{ github.action_repository || github.repository }}
