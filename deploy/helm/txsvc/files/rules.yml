# Recording rules and alerts for txsvc. docs/alerts.md has a section for each alert. A page wakes somebody up, a ticket can wait until the morning.
# A release and the Helm chart put a web address in front of each runbook's path.
groups:
  - name: txsvc.recording
    rules:
      - record: txsvc:transactions:rate5m
        expr: sum by (job, kind, outcome) (rate(txsvc_transactions_total[5m]))
      - record: txsvc:request_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, kind, le) (rate(txsvc_stage_seconds_bucket{stage="total"}[5m])))
      - record: txsvc:topic_messages:rate30m
        expr: sum by (job, topic) (rate(txsvc_queue_messages_total[30m]))
      - record: txsvc:queue_share:ratio_rate30m
        expr: sum by (job, topic, broker, queue) (rate(txsvc_queue_messages_total[30m])) / on (job, topic) group_left () txsvc:topic_messages:rate30m
  - name: txsvc.alerts
    rules:
      - alert: TxsvcAbsent
        expr: 'absent(txsvc_ready)'
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'No replica of txsvc is scraped'
          runbook_url: docs/alerts.md#txsvcabsent
      - alert: TxsvcNotReady
        expr: 'txsvc_ready == 0'
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} serves no requests'
          runbook_url: docs/alerts.md#txsvcnotready
      - alert: TxsvcDegraded
        expr: 'txsvc_check_ok{check!~"delivery:.*|parked"} == 0 unless ignoring (check) txsvc_ready == 0'
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The check {{ $labels.check }} fails'
          runbook_url: docs/alerts.md#txsvcdegraded
      - alert: TxsvcDeliveryUncertain
        expr: 'txsvc_check_ok{check=~"delivery:.*"} == 0'
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.check }}: messages in doubt take longer'
          runbook_url: docs/alerts.md#txsvcdeliveryuncertain
      - alert: TxsvcPendingUnknown
        expr: 'txsvc_delivery_reading_failed == 1'
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} cannot read how many messages wait'
          runbook_url: docs/alerts.md#txsvcpendingunknown
      - alert: TxsvcDeliveriesWait
        expr: 'max by (job) (txsvc_delivery_oldest_pending_seconds) > 60'
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'A committed transaction waits for its message to become visible'
          runbook_url: docs/alerts.md#txsvcdeliverieswait
      - alert: TxsvcMessagesStranded
        expr: 'max by (job, broker) (txsvc_delivery_stranded) > 0'
        for: 10m
        labels: {severity: page}
        annotations:
          summary: 'Committed messages wait for {{ $labels.broker }}, which does not answer'
          runbook_url: docs/alerts.md#txsvcmessagesstranded
      - alert: TxsvcMessagesParked
        expr: 'max by (job) (txsvc_delivery_parked) > 0'
        labels: {severity: ticket}
        annotations:
          summary: 'A broker refuses messages of committed transactions for good'
          runbook_url: docs/alerts.md#txsvcmessagesparked
      - alert: TxsvcScheduledLate
        expr: 'max by (job) (txsvc_scheduled_late_seconds) > 60'
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Scheduled messages are due and are not published'
          runbook_url: docs/alerts.md#txsvcscheduledlate
      # A replica that repairs a loss as it starts has never shown the counter at 0, so increase alone would miss that loss.
      - alert: TxsvcLossRepaired
        expr: 'sum by (job, broker) (increase(txsvc_messages_lost_total{result="resent"}[1h]) > 0 or (txsvc_messages_lost_total{result="resent"} > 0 unless txsvc_messages_lost_total{result="resent"} offset 1h))'
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.broker }} has lost confirmed messages, and they were sent again'
          runbook_url: docs/alerts.md#txsvclossrepaired
      - alert: TxsvcLossWaits
        expr: 'max by (job, broker) (txsvc_losses_waiting) > 0'
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.broker }} has lost more than the service repairs by itself'
          runbook_url: docs/alerts.md#txsvclosswaits
      - alert: TxsvcConsumerGroupAhead
        expr: 'max by (job, broker, group, command) (txsvc_consumer_groups_ahead) > 0'
        labels: {severity: page}
        annotations:
          summary: 'Group {{ $labels.group }} can skip messages after a loss of {{ $labels.broker }}; run: {{ $labels.command }}'
          runbook_url: docs/alerts.md#txsvcconsumergroupahead
      - alert: TxsvcConsumerStuck
        expr: 'max by (job, group) (txsvc_consumer_stalled_seconds) > 120'
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Group {{ $labels.group }} has stopped moving while messages wait'
          runbook_url: docs/alerts.md#txsvcconsumerstuck
      - alert: TxsvcDeadLetters
        expr: 'max by (job, group) (txsvc_consumer_dead_letters) > 0 and time() - max by (job, group) (txsvc_consumer_newest_dead_letter_timestamp_seconds) < 86400'
        labels: {severity: page}
        annotations:
          summary: 'Group {{ $labels.group }} has given messages up'
          runbook_url: docs/alerts.md#txsvcdeadletters
      - alert: TxsvcConsumerUnseen
        expr: 'max by (job, group) (txsvc_consumer_visible) == 0 or on (job) (max by (job) (txsvc_survey_complete) == 0 unless on (job) txsvc_survey_possible == 0)'
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'txsvc cannot see whether {{ if $labels.group }}group {{ $labels.group }}{{ else }}some group{{ end }} is stuck or has dead letters'
          runbook_url: docs/alerts.md#txsvcconsumerunseen
      - alert: TxsvcLossUnchecked
        expr: 'max by (job, broker) (txsvc_losses_unchecked) > 0'
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'It is not known whether {{ $labels.broker }} has lost messages'
          runbook_url: docs/alerts.md#txsvclossunchecked
      - alert: TxsvcLossWithoutBody
        expr: 'sum by (job, broker) (increase(txsvc_messages_lost_total{result="without_body"}[1h]) > 0 or (txsvc_messages_lost_total{result="without_body"} > 0 unless txsvc_messages_lost_total{result="without_body"} offset 1h))'
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.broker }} has lost confirmed messages that cannot be sent again'
          runbook_url: docs/alerts.md#txsvclosswithoutbody
      - alert: TxsvcDuplicatesSuspected
        expr: 'sum by (job) (increase(txsvc_duplicates_suspected_total[1h])) > 0'
        labels: {severity: ticket}
        annotations:
          summary: 'A message may be visible more than once, with one id'
          runbook_url: docs/alerts.md#txsvcduplicatessuspected
      - alert: TxsvcBrokerStoresNothing
        expr: 'txsvc_broker_breaker_open > 0'
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.broker }} answers and stores no half messages'
          runbook_url: docs/alerts.md#txsvcbrokerstoresnothing
      - alert: TxsvcNoHalfMessages
        expr: 'sum by (job, kind) (increase(txsvc_fallbacks_total[5m])) > 0'
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.kind }} goes on without half messages'
          runbook_url: docs/alerts.md#txsvcnohalfmessages
      - alert: TxsvcKeysRefused
        expr: 'max by (job, topic) (txsvc_route_queues_missing) > 0'
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Shard keys of {{ $labels.topic }} have no queue'
          runbook_url: docs/alerts.md#txsvckeysrefused
      - alert: TxsvcNameserversDisagree
        expr: 'max by (job) (txsvc_nameservers_disagree) > 0'
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A name server is silent, or misses brokers that another one lists'
          runbook_url: docs/alerts.md#txsvcnameserversdisagree
      - alert: TxsvcRoutesChange
        expr: 'max by (job, topic) (increase(txsvc_route_changes_total[1h])) > 4'
        labels: {severity: ticket}
        annotations:
          summary: 'Queues of {{ $labels.topic }} come and go'
          runbook_url: docs/alerts.md#txsvcrouteschange
      - alert: TxsvcQueueSkew
        expr: 'txsvc:queue_share:ratio_rate30m * on (job, topic) group_left () count by (job, topic) (txsvc:queue_share:ratio_rate30m) > 4 and on (job, topic) txsvc:topic_messages:rate30m > 1'
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.broker }}:{{ $labels.queue }} gets more than four times its share of {{ $labels.topic }}'
          runbook_url: docs/alerts.md#txsvcqueueskew
      - alert: TxsvcOutcomesUnknown
        expr: 'sum by (job) (rate(txsvc_transactions_total{outcome="unknown"}[5m])) > 0'
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'The outcome of COMMITs is not known'
          runbook_url: docs/alerts.md#txsvcoutcomesunknown
      - alert: TxsvcTransactionsFail
        expr: 'sum by (job, kind) (rate(txsvc_transactions_total{outcome="failed"}[5m])) > 0'
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Requests of {{ $labels.kind }} fail'
          runbook_url: docs/alerts.md#txsvctransactionsfail
      - alert: TxsvcPanics
        expr: 'sum by (job, in) (increase(txsvc_panics_total[1h])) > 0'
        labels: {severity: ticket}
        annotations:
          summary: 'Code panics in {{ $labels.in }}'
          runbook_url: docs/alerts.md#txsvcpanics
      - alert: TxsvcCheckbacksOpen
        expr: 'sum by (job, kind) (rate(txsvc_checkbacks_total{answer="unknown"}[5m])) > 0'
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Local transactions of {{ $labels.kind }} hang'
          runbook_url: docs/alerts.md#txsvccheckbacksopen
      - alert: TxsvcGroupShared
        expr: 'sum by (job) (increase(txsvc_checkbacks_total{answer="foreign"}[10m])) > 0'
        labels: {severity: page}
        annotations:
          summary: 'Another service uses the same producer group'
          runbook_url: docs/alerts.md#txsvcgroupshared
      - alert: TxsvcOverloaded
        expr: 'sum by (job) (rate(txsvc_shed_total[1m])) > 0 or max by (job) (txsvc_in_flight / txsvc_in_flight_limit) > 0.9'
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: 'Requests are refused because too many come'
          runbook_url: docs/alerts.md#txsvcoverloaded
      - alert: TxsvcKeysUnknown
        expr: 'sum by (job) (rate(http_request_duration_seconds_count{status="401"}[5m])) > 0.1'
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Clients send keys that are unknown or have expired'
          runbook_url: docs/alerts.md#txsvckeysunknown
      - alert: TxsvcMessagesLost
        expr: 'sum by (job, topic) (increase(txsvc_messages_total{mode="async",status=~"NOT_SENT|DROPPED|REFUSED"}[10m])) > 0'
        labels: {severity: page}
        annotations:
          summary: 'Messages of mode async to {{ $labels.topic }} were not sent'
          runbook_url: docs/alerts.md#txsvcmessageslost
      - alert: TxsvcMessagesUnconfirmed
        expr: 'sum by (job, topic) (increase(txsvc_messages_total{mode="async",status="UNCONFIRMED"}[10m])) > 0'
        labels: {severity: ticket}
        annotations:
          summary: 'Messages of mode async to {{ $labels.topic }} may be lost'
          runbook_url: docs/alerts.md#txsvcmessagesunconfirmed
      - alert: TxsvcMessagesWait
        expr: 'txsvc_messages_waiting > 1000'
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: 'Messages of mode async wait for a broker'
          runbook_url: docs/alerts.md#txsvcmessageswait
      - alert: TxsvcDecisionsMissing
        expr: 'max by (job, kind) (txsvc_prepared_expiring) > 0'
        labels: {severity: page}
        annotations:
          summary: 'Transactions of {{ $labels.kind }} reach their expiry undecided'
          runbook_url: docs/alerts.md#txsvcdecisionsmissing
      - alert: TxsvcDecisionsOverdue
        expr: 'max by (job, kind) (txsvc_prepared_overdue) > 0'
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'Transactions of {{ $labels.kind }} stay prepared until their participant or an operator decides'
          runbook_url: docs/alerts.md#txsvcdecisionsoverdue
      - alert: TxsvcParticipantSilent
        expr: 'sum by (job, kind, result) (rate(txsvc_check_url_calls_total{result!~"committed|rolled_back|unknown"}[5m])) > 0'
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The participant of {{ $labels.kind }} does not answer: {{ $labels.result }}'
          runbook_url: docs/alerts.md#txsvcparticipantsilent
      - alert: TxsvcDecidedByExpiry
        expr: 'sum by (job, kind) (increase(txsvc_decisions_total{by="expiry"}[1h])) > 0'
        labels: {severity: ticket}
        annotations:
          summary: 'Transactions of {{ $labels.kind }} expired undecided'
          runbook_url: docs/alerts.md#txsvcdecidedbyexpiry
      - alert: TxsvcKeyExpires
        expr: 'min by (job, name) (txsvc_api_key_expiry_timestamp_seconds) - time() < 14 * 86400'
        labels: {severity: ticket}
        annotations:
          summary: 'The API key {{ $labels.name }} expires within two weeks, or has expired'
          runbook_url: docs/alerts.md#txsvckeyexpires
      - alert: TxsvcRetentionBehind
        expr: 'max by (job) (txsvc_retention_behind_seconds) > 6 * 3600'
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: 'Transactions that are older than the retention are not deleted'
          runbook_url: docs/alerts.md#txsvcretentionbehind
