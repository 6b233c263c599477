"""Installs a release's programs for the later steps of a job, under the names by which kvctl finds them."""

from github_step import ARCHITECTURES, append, download, run, runner_architecture


def main() -> int:
    own = runner_architecture()
    assets = [f"{program}-{architecture}" for program in ("kvctl", "kvnode") for architecture in ARCHITECTURES]
    append("GITHUB_PATH", str(download({asset: asset.removesuffix(f"-{own}") for asset in assets})))
    return 0


if __name__ == "__main__":
    run(main)
