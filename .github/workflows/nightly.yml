name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/debian.yml
    with:
      name: test-all
      command: make test-all
      minutes: 345
