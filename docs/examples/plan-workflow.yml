# Plans clusters/dev.yaml and clusters/prod.yaml in each pull request, applies those plans after the merge, and looks for
# drift every day. Copy it to .github/workflows/kvstore.yml. "Reviewing changes" in the manual describes the roles.
name: kvstore

on:
  pull_request:
    branches: [main]
    paths: ["clusters/**"]
  push:
    branches: [main]
    paths: ["clusters/**"]
  schedule:
    - cron: "23 6 * * *"

permissions: {}

env:
  REGION: us-east-1

jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: {contents: read, id-token: write, pull-requests: write}
    strategy:
      fail-fast: false
      matrix: {cluster: [dev, prod]}
    env:
      CLUSTER: ${{ matrix.cluster }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: OWNER/kvstore/.github/actions/setup-kvctl@vVERSION
      - run: kvctl cluster validate -f "clusters/$CLUSTER.yaml"
      # Policy parts of the role: read-only
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ vars[format('{0}_PLAN_ROLE', matrix.cluster)] }}
          aws-region: ${{ env.REGION }}
      # Exit code 10 means that the plan has changes.
      - run: kvctl cluster plan -f "clusters/$CLUSTER.yaml" --skip-preflight --out plan.json -o markdown >plan.md || [ $? = 10 ]
      - if: ${{ !cancelled() }}
        uses: OWNER/kvstore/.github/actions/comment-plan@vVERSION
        with:
          report: plan.md
          name: clusters/${{ matrix.cluster }}.yaml
      - uses: actions/upload-artifact@v4
        with:
          name: plan-${{ matrix.cluster }}
          path: plan.json
          overwrite: true

  apply:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    # The role's credentials last an hour. If the job ends early, run it again, and it continues.
    timeout-minutes: 55
    permissions: {actions: read, contents: read, id-token: write, pull-requests: read}
    strategy:
      # prod follows dev, and is cancelled if dev fails.
      max-parallel: 1
      matrix: {cluster: [dev, prod]}
    environment: ${{ matrix.cluster }}
    env:
      CLUSTER: ${{ matrix.cluster }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: OWNER/kvstore/.github/actions/setup-kvctl@vVERSION
      - name: Download the plan of the merged pull request
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          head=$(gh api "repos/$GITHUB_REPOSITORY/commits/$GITHUB_SHA/pulls" --jq '.[0].head.sha')
          run=$(gh run list --workflow kvstore.yml --event pull_request --commit "${head:?no pull request has this commit}" \
            --status success --limit 1 --json databaseId --jq '.[0].databaseId')
          gh run download "${run:?the last commit of the pull request has no plan}" --name "plan-$CLUSTER"
      # Policy parts of the role: read-only operate secrets network setup
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ vars.APPLY_ROLE }}
          aws-region: ${{ env.REGION }}
      - run: kvctl cluster up -f "clusters/$CLUSTER.yaml" --plan plan.json --yes --lock-timeout 15m

  drift:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: {contents: read, id-token: write}
    strategy:
      fail-fast: false
      matrix: {cluster: [dev, prod]}
    env:
      CLUSTER: ${{ matrix.cluster }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: OWNER/kvstore/.github/actions/setup-kvctl@vVERSION
      # Policy parts of the role: read-only
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ vars[format('{0}_PLAN_ROLE', matrix.cluster)] }}
          aws-region: ${{ env.REGION }}
      # The job fails if the cluster differs from its file.
      - run: kvctl cluster plan -f "clusters/$CLUSTER.yaml" --skip-preflight -o markdown >>"$GITHUB_STEP_SUMMARY"
