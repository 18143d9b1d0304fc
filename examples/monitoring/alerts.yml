# Prometheus alert rules for incumbent. Add this file to `rule_files` in prometheus.yml.
#
# If several deployments use the same election names, add the label that tells them apart to each `by (...)`.
groups:
  - name: incumbent-elections
    rules:
      # A job that has finished its work needs no leader until the next campaign.
      - alert: IncumbentNoLeader
        expr: >-
          sum by (election) (incumbent_leads{election!~"lock/.*|semaphore/.*|share/.*/.*|[(]other[)]"}) == 0
          unless (sum by (election) (incumbent_idle) > 0 unless sum by (election) (incumbent_campaigns) > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Nobody leads {{ $labels.election }}
          description: Run `incumbent why URL {{ $labels.election }}`.

      # Targets are scraped at different times, so a failover can briefly show two leaders.
      - alert: IncumbentSeveralLeaders
        expr: sum by (election) (incumbent_leads{election!~"lock/.*|semaphore/.*|share/.*/.*|[(]other[)]"}) > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Several processes report that they lead {{ $labels.election }}
          description: Check that all candidates use the same engine URL.

      - alert: IncumbentLeadershipLostRepeatedly
        expr: >-
          sum by (election) (increase(incumbent_terms_ended_total{
            reason!~"resigned|body_ended|closed|handed_over|preempted|drained|maintenance"}[15m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: Leaders of {{ $labels.election }} keep losing their term
          description: Run `incumbent history URL {{ $labels.election }}` for the reasons.

      - alert: IncumbentWorkFailsRepeatedly
        expr: >-
          sum by (election) (increase(incumbent_terms_failed_total{
            election!~"lock/.*|semaphore/.*|share/.*/.*|[(]other[)]"}[15m])) >= 3
        labels:
          severity: critical
        annotations:
          summary: The work of {{ $labels.election }} keeps failing
          description: Run `incumbent history URL {{ $labels.election }}` for the errors, and read the leader's log.

      # A process that crashes takes its counters along, so the first part counts its starts. The second part is for
      # a server with several workers, whose counters survive: it counts terms that began and never ended.
      - alert: IncumbentRestartsRepeatedly
        expr: >-
          changes(max by (election, instance) (incumbent_start_time_seconds{
            election!~"lock/.*|semaphore/.*|share/.*/.*|[(]other[)]"})[15m:15s]) >= 3
          or
          sum by (election, instance) (increase(incumbent_terms_total{
            election!~"lock/.*|semaphore/.*|share/.*/.*|[(]other[)]"}[15m]))
          - sum by (election, instance) (increase(incumbent_terms_ended_total[15m])) >= 3
        for: 30s # from a new target's first two scrapes, Prometheus can extrapolate one term to three
        labels:
          severity: warning
        annotations:
          summary: A candidate of {{ $labels.election }} on {{ $labels.instance }} keeps restarting
          description: Read its log, and check whether it is killed for lack of memory.

      - alert: IncumbentRenewalsLate
        expr: max by (election) (avg_over_time(incumbent_jeopardy[10m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Lease renewals of {{ $labels.election }} are often late
          description: Run `incumbent doctor URL` on the leader's host, and consider a longer TTL.

  - name: incumbent-jobs
    rules:
      # A run is overdue a minute after it was due, as in `incumbent list`. The first part is what the leader expects,
      # and its range bridges a failover. The second is for an election without a leader, or whose leader no longer
      # responds to scrapes. It uses what former leaders last knew. A job that is running is left to the next rule,
      # unless it shares the label "(other)" with jobs that may be overdue.
      - alert: IncumbentJobOverdue
        expr: >-
          time() - (
            max by (election, job_id) (max_over_time(incumbent_job_next_run_time_seconds{role="leader"}[2m])) > 0
            or (
              max by (election, job_id) (last_over_time(incumbent_job_next_run_time_seconds[1h])) > 0
              and on (election) sum by (election) (incumbent_leads) == 0
            )
          ) > 60
          unless on (election, job_id) max_over_time(incumbent_job_slow_time_seconds{job_id!="(other)"}[2m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A run of {{ $labels.election }} {{ $labels.job_id }} is {{ $value | humanizeDuration }} overdue
          description: >-
            Its scheduler is blocked or has ended, or a run hangs on a former leader. Run `incumbent list URL`, and
            read the last leader's log.

      # The leader exports when its current run becomes slow, as in `incumbent list`. The range bridges missed scrapes
      # and the pause between two attempts. `for` is no shorter, so a run that ends in time fires nothing.
      - alert: IncumbentJobSlow
        expr: time() - (max by (election, job_id) (max_over_time(incumbent_job_slow_time_seconds[2m])) > 0) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A run of {{ $labels.election }} {{ $labels.job_id }} has taken far longer than expected
          description: It may hang. Run `incumbent list URL`, and read the log of the host that it names.

      # The first part lasts until a run succeeds, and its range bridges a failover. The second is for a frequent job
      # whose failures the scrapes may miss. A single failure fires nothing if the next run soon succeeds.
      - alert: IncumbentJobFailing
        expr: >-
          max by (election, job_id) (max_over_time(incumbent_job_failing[2m])) > 0
          or (
            sum by (election, job_id) (increase(incumbent_job_runs_total{outcome="failed"}[30m]))
            / sum by (election, job_id) (increase(incumbent_job_runs_total[30m])) > 0.25
            and sum by (election, job_id) (increase(incumbent_job_runs_total{outcome="failed"}[30m])) > 1.5
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Runs of {{ $labels.election }} {{ $labels.job_id }} fail, or may be incomplete
          description: Run `incumbent list URL`, and read the log of the host that it names.

  - name: incumbent-shares
    rules:
      # Failing and stuck keys don't count as owned.
      - alert: IncumbentKeysNotWorking
        expr: >-
          max by (election) (incumbent_share_listed_keys) - sum by (election) (incumbent_share_keys{state="owned"}) > 0
          or sum by (election) (incumbent_share_keys{state=~"failing|stuck"}) > 0
          or max by (election) (incumbent_share_list_failing) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Some keys of {{ $labels.election }} have no owner or keep failing
          description: Run `incumbent why URL {{ $labels.election }}`, and read the workers' logs.

  - name: incumbent-voters
    rules:
      - alert: IncumbentVoterWithoutLeader
        expr: incumbent_voter_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The voter {{ $labels.instance }} knows no leader
          description: It cannot reach a majority. Run `incumbent cluster status`.

      # Every other voter reports the lost one. A restart or an upgrade takes less time.
      - alert: IncumbentVoterLost
        expr: incumbent_voter_reachable == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The voter {{ $labels.instance }} cannot reach the voter {{ $labels.voter }}
          description: Another failure may stop the cluster. Run `incumbent cluster status`, and start or replace it.

      # The first part leaves out handovers, as in a rolling restart. The second is for elections that nobody wins.
      - alert: IncumbentVoterElectionsFrequent
        expr: >-
          sum by (job) (increase(incumbent_voter_terms_led_total[15m])
            - increase(incumbent_voter_handovers_total[15m])) >= 3
          or
          max by (job) (incumbent_voter_term) - max by (job) (incumbent_voter_term offset 15m) >= 20
        labels:
          severity: warning
        annotations:
          summary: The voters of {{ $labels.job }} keep electing a new leader
          description: Run `incumbent doctor URL`, and check the voters' disks, CPU limits and network.

      # Cells and members each have this limit, and new keys are rejected at five sixths of it.
      - alert: IncumbentVoterStoreNearlyFull
        expr: >-
          incumbent_voter_cell_bytes / incumbent_voter_stored_bytes_max > 0.7
          or incumbent_voter_member_bytes / incumbent_voter_stored_bytes_max > 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of the voter {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: Raise stored_bytes_max on every voter, or remove unused elections with `incumbent prune`.

      # The histogram below counts only writes that have ended.
      - alert: IncumbentVoterDiskHangs
        expr: incumbent_voter_fsync_seconds_max > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The disk of the voter {{ $labels.instance }} has stalled
          description: Another failure may stop the cluster. Repair the disk, or replace the voter.

      - alert: IncumbentVoterSlowDisk
        expr: histogram_quantile(0.99, rate(incumbent_voter_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of the voter {{ $labels.instance }} is slow
          description: Every lock and failover waits for writes. Use a faster disk.

  - name: incumbent-certificates
    rules:
      - alert: IncumbentCertificateExpiresSoon
        expr: incumbent_certificate_expiry_time_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within 14 days
          description: Its log names the file. Renew the certificate, or new connections will fail.
