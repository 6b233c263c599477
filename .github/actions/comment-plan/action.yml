name: Comment with a cluster's plan
description: Writes the output of `kvctl cluster plan -o markdown` to the job summary and to the pull request.
inputs:
  report:
    description: The file with that output. If it is missing or empty, the comment says that planning failed.
    required: true
  name:
    description: The name of the cluster's file. Each name has its own comment.
    required: true
  token:
    description: The token for commenting.
    default: ${{ github.token }}
runs:
  using: composite
  steps:
    - shell: bash
      run: PYTHONPATH="$GITHUB_ACTION_PATH/.." python3 -B "$GITHUB_ACTION_PATH/comment_plan.py"
      env:
        INPUT_REPORT: ${{ inputs.report }}
        INPUT_NAME: ${{ inputs.name }}
        INPUT_TOKEN: ${{ inputs.token }}
