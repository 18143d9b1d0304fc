# Runs a command where no test is skipped: on Debian 12, as root, and allowed to create network namespaces.
name: debian

on:
  workflow_call:
    inputs:
      name: { type: string, required: true }
      command: { type: string, required: true }
      minutes: { type: number, required: true }

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      image: python:3.15-bookworm
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests run earlier releases
      - run: git config --system safe.directory "$PWD"
      - uses: actions/cache@v4
        with:
          path: .cache/servers
          key: servers-${{ inputs.name }}-${{ hashFiles('tests/servers/**', 'requirements-dev.lock') }}
      - run: ${{ inputs.command }}
        timeout-minutes: ${{ inputs.minutes }} # on the step, so that the reports are still uploaded
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: reports-${{ inputs.name }}
          include-hidden-files: true
          path: |
            .cache/reports
            .cache/checks
            .cache/interop
