name: Set up kvctl
description: Puts a release's kvctl into PATH, with the programs that it installs on x86-64 and arm64 instances.
inputs:
  version:
    description: The release. The default is the one that this action belongs to.
    default: ""
  sha256:
    description: The checksum that kvctl must have, in addition to the one that its release lists.
    default: ""
  token:
    description: The token for the download.
    default: ${{ github.token }}
runs:
  using: composite
  steps:
    - shell: bash
      run: PYTHONPATH="$GITHUB_ACTION_PATH/.." python3 -B "$GITHUB_ACTION_PATH/setup_kvctl.py"
      env:
        INPUT_VERSION: ${{ inputs.version }}
        INPUT_SHA256: ${{ inputs.sha256 }}
        INPUT_TOKEN: ${{ inputs.token }}
        # The first is empty if the workflow names the action by a local path.
        RELEASE_REPOSITORY: ${{ github.action_repository || github.repository }}
