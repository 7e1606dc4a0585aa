# promtool test rules deploy/prometheus/rules_test.yml: each alert is silent while all is well, and fires in its incident.
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: TxsvcAbsent
    interval: 1m
    input_series:
      - {series: 'up{job="other"}', values: '1x60'}
    alert_rule_test:
      - {alertname: TxsvcAbsent, eval_time: 4m}
      - alertname: TxsvcAbsent
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'No replica of txsvc is scraped'
              runbook_url: docs/alerts.md#txsvcabsent
  - name: TxsvcNotReady
    interval: 1m
    input_series:
      - {series: 'txsvc_ready{instance="a:8080",job="txsvc"}', values: '1 1 1 1 1 0x60'}
    alert_rule_test:
      - {alertname: TxsvcNotReady, eval_time: 4m}
      - alertname: TxsvcNotReady
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, severity: page}
            exp_annotations:
              summary: 'a:8080 serves no requests'
              runbook_url: docs/alerts.md#txsvcnotready
  - name: TxsvcDegraded
    interval: 1m
    input_series:
      # Replica b is not ready, and TxsvcNotReady alone says so.
      - {series: 'txsvc_check_ok{check="database",instance="b:8080",job="txsvc"}', values: '0x65'}
      - {series: 'txsvc_ready{instance="b:8080",job="txsvc"}', values: '0x65'}
      - {series: 'txsvc_check_ok{check="broker:broker-a",instance="a:8080",job="txsvc"}', values: '1 1 1 1 1 0x60'}
    alert_rule_test:
      - {alertname: TxsvcDegraded, eval_time: 4m}
      - alertname: TxsvcDegraded
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, check: 'broker:broker-a', severity: ticket}
            exp_annotations:
              summary: 'The check broker:broker-a fails'
              runbook_url: docs/alerts.md#txsvcdegraded
  - name: TxsvcDeliveryUncertain
    interval: 1m
    input_series:
      - {series: 'txsvc_check_ok{check="delivery:broker-a",instance="a:8080",job="txsvc"}', values: '1 1 1 1 1 0x60'}
    alert_rule_test:
      - {alertname: TxsvcDeliveryUncertain, eval_time: 4m}
      - alertname: TxsvcDeliveryUncertain
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, check: 'delivery:broker-a', severity: ticket}
            exp_annotations:
              summary: 'delivery:broker-a: messages in doubt take longer'
              runbook_url: docs/alerts.md#txsvcdeliveryuncertain
  - name: TxsvcPendingUnknown
    interval: 1m
    input_series:
      - {series: 'txsvc_delivery_reading_failed{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcPendingUnknown, eval_time: 4m}
      - alertname: TxsvcPendingUnknown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'a:8080 cannot read how many messages wait'
              runbook_url: docs/alerts.md#txsvcpendingunknown
  - name: TxsvcDeliveriesWait
    interval: 1m
    input_series:
      - {series: 'txsvc_delivery_oldest_pending_seconds{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 90x60'}
    alert_rule_test:
      - {alertname: TxsvcDeliveriesWait, eval_time: 4m}
      - alertname: TxsvcDeliveriesWait
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: page}
            exp_annotations:
              summary: 'A committed transaction waits for its message to become visible'
              runbook_url: docs/alerts.md#txsvcdeliverieswait
  - name: TxsvcMessagesStranded
    interval: 1m
    input_series:
      - {series: 'txsvc_delivery_stranded{broker="broker-b",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 7x60'}
    alert_rule_test:
      - {alertname: TxsvcMessagesStranded, eval_time: 4m}
      - alertname: TxsvcMessagesStranded
        eval_time: 25m
        exp_alerts:
          - exp_labels: {broker: broker-b, job: txsvc, severity: page}
            exp_annotations:
              summary: 'Committed messages wait for broker-b, which does not answer'
              runbook_url: docs/alerts.md#txsvcmessagesstranded
  - name: TxsvcMessagesParked
    interval: 1m
    input_series:
      - {series: 'txsvc_delivery_parked{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 2x60'}
    alert_rule_test:
      - {alertname: TxsvcMessagesParked, eval_time: 4m}
      - alertname: TxsvcMessagesParked
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'A broker refuses messages of committed transactions for good'
              runbook_url: docs/alerts.md#txsvcmessagesparked
  - name: TxsvcScheduledLate
    interval: 1m
    input_series:
      - {series: 'txsvc_scheduled_late_seconds{instance="a:8080",job="txsvc"}', values: '0 0 90 0 0 60+60x60'}
    alert_rule_test:
      - {alertname: TxsvcScheduledLate, eval_time: 8m}
      - alertname: TxsvcScheduledLate
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: page}
            exp_annotations:
              summary: 'Scheduled messages are due and are not published'
              runbook_url: docs/alerts.md#txsvcscheduledlate
  - name: TxsvcLossRepaired
    interval: 1m
    input_series:
      - {series: 'txsvc_messages_lost_total{broker="broker-a",result="resent",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 40x120'}
      - {series: 'txsvc_messages_lost_total{broker="broker-b",result="resent",instance="a:8080",job="txsvc"}', values: '_x5 40x120'}
      - {series: 'txsvc_messages_lost_total{broker="broker-c",result="without_body",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 40x120'}
    alert_rule_test:
      - {alertname: TxsvcLossRepaired, eval_time: 4m}
      - alertname: TxsvcLossRepaired
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, broker: broker-a, severity: ticket}
            exp_annotations:
              summary: 'broker-a has lost confirmed messages, and they were sent again'
              runbook_url: docs/alerts.md#txsvclossrepaired
          - exp_labels: {job: txsvc, broker: broker-b, severity: ticket}
            exp_annotations:
              summary: 'broker-b has lost confirmed messages, and they were sent again'
              runbook_url: docs/alerts.md#txsvclossrepaired
      - {alertname: TxsvcLossRepaired, eval_time: 80m}
  - name: TxsvcLossWaits
    interval: 1m
    input_series:
      - {series: 'txsvc_losses_waiting{broker="broker-a",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x30 0x90'}
    alert_rule_test:
      - {alertname: TxsvcLossWaits, eval_time: 4m}
      - alertname: TxsvcLossWaits
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, broker: broker-a, severity: page}
            exp_annotations:
              summary: 'broker-a has lost more than the service repairs by itself'
              runbook_url: docs/alerts.md#txsvclosswaits
      - {alertname: TxsvcLossWaits, eval_time: 80m}
  - name: TxsvcConsumerGroupAhead
    interval: 1m
    input_series:
      - {series: 'txsvc_consumer_groups_ahead{broker="broker-a",group="billing",command="sh mqadmin",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x30 0x90'}
    alert_rule_test:
      - {alertname: TxsvcConsumerGroupAhead, eval_time: 4m}
      - alertname: TxsvcConsumerGroupAhead
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, broker: broker-a, group: billing, command: sh mqadmin, severity: page}
            exp_annotations:
              summary: 'Group billing can skip messages after a loss of broker-a; run: sh mqadmin'
              runbook_url: docs/alerts.md#txsvcconsumergroupahead
      - {alertname: TxsvcConsumerGroupAhead, eval_time: 80m}
  - name: TxsvcConsumerStuck
    interval: 1m
    input_series:
      # Replica b restarts during the stall. The group mail stalls only for a rollout.
      - {series: 'txsvc_consumer_stalled_seconds{group="billing",instance="a:8080",job="txsvc"}', values: '0x4 60+60x19 0x10'}
      - {series: 'txsvc_consumer_stalled_seconds{group="billing",instance="b:8080",job="txsvc"}', values: '0x4 60+60x9 stale 0 780+60x7 0x10'}
      - {series: 'txsvc_consumer_stalled_seconds{group="mail",instance="a:8080",job="txsvc"}', values: '0x9 30 90 150 0x20'}
    alert_rule_test:
      - {alertname: TxsvcConsumerStuck, eval_time: 7m}
      - alertname: TxsvcConsumerStuck
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: txsvc, group: billing, severity: page}
            exp_annotations:
              summary: 'Group billing has stopped moving while messages wait'
              runbook_url: docs/alerts.md#txsvcconsumerstuck
      - alertname: TxsvcConsumerStuck
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: txsvc, group: billing, severity: page}
            exp_annotations:
              summary: 'Group billing has stopped moving while messages wait'
              runbook_url: docs/alerts.md#txsvcconsumerstuck
      - {alertname: TxsvcConsumerStuck, eval_time: 26m}
  - name: TxsvcDeadLetters
    interval: 1m
    input_series:
      # The dead letters of billing are replayed. Those of legacy are two days old.
      - {series: 'txsvc_consumer_dead_letters{group="billing",instance="a:8080",job="txsvc"}', values: '0x4 2x19 0x10'}
      - {series: 'txsvc_consumer_newest_dead_letter_timestamp_seconds{group="billing",instance="a:8080",job="txsvc"}', values: '_x5 300x19 stale'}
      - {series: 'txsvc_consumer_dead_letters{group="legacy",instance="a:8080",job="txsvc"}', values: '36x40'}
      - {series: 'txsvc_consumer_newest_dead_letter_timestamp_seconds{group="legacy",instance="a:8080",job="txsvc"}', values: '-172800x40'}
    alert_rule_test:
      - {alertname: TxsvcDeadLetters, eval_time: 4m}
      - alertname: TxsvcDeadLetters
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: txsvc, group: billing, severity: page}
            exp_annotations:
              summary: 'Group billing has given messages up'
              runbook_url: docs/alerts.md#txsvcdeadletters
      - {alertname: TxsvcDeadLetters, eval_time: 26m}
  - name: TxsvcConsumerUnseen
    interval: 1m
    input_series:
      # One replica sees the group mail, which is enough for the other alerts.
      - {series: 'txsvc_consumer_visible{group="billing",instance="a:8080",job="txsvc"}', values: '1x4 0x60'}
      - {series: 'txsvc_consumer_visible{group="mail",instance="a:8080",job="txsvc"}', values: '0x65'}
      - {series: 'txsvc_consumer_visible{group="mail",instance="b:8080",job="txsvc"}', values: '1x65'}
    alert_rule_test:
      - {alertname: TxsvcConsumerUnseen, eval_time: 15m}
      - alertname: TxsvcConsumerUnseen
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, group: billing, severity: ticket}
            exp_annotations:
              summary: 'txsvc cannot see whether group billing is stuck or has dead letters'
              runbook_url: docs/alerts.md#txsvcconsumerunseen
  - name: TxsvcConsumerUnseen without a list of groups
    interval: 1m
    input_series:
      # The job named has an alert for its group. A proxy never shows groups.
      - {series: 'txsvc_survey_complete{instance="a:8080",job="txsvc"}', values: '1x4 0x25 1x30'}
      - {series: 'txsvc_survey_complete{instance="b:8080",job="named"}', values: '0x60'}
      - {series: 'txsvc_consumer_visible{group="mail",instance="b:8080",job="named"}', values: '1x4 0x60'}
      - {series: 'txsvc_survey_complete{instance="c:8080",job="proxied"}', values: '0x60'}
      - {series: 'txsvc_survey_possible{instance="c:8080",job="proxied"}', values: '0x60'}
    alert_rule_test:
      - {alertname: TxsvcConsumerUnseen, eval_time: 15m}
      - alertname: TxsvcConsumerUnseen
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'txsvc cannot see whether some group is stuck or has dead letters'
              runbook_url: docs/alerts.md#txsvcconsumerunseen
          - exp_labels: {job: named, group: mail, severity: ticket}
            exp_annotations:
              summary: 'txsvc cannot see whether group mail is stuck or has dead letters'
              runbook_url: docs/alerts.md#txsvcconsumerunseen
  - name: TxsvcLossUnchecked
    interval: 1m
    input_series:
      - {series: 'txsvc_losses_unchecked{broker="broker-a",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x30 0x90'}
    alert_rule_test:
      - {alertname: TxsvcLossUnchecked, eval_time: 4m}
      - alertname: TxsvcLossUnchecked
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, broker: broker-a, severity: ticket}
            exp_annotations:
              summary: 'It is not known whether broker-a has lost messages'
              runbook_url: docs/alerts.md#txsvclossunchecked
      - {alertname: TxsvcLossUnchecked, eval_time: 80m}
  - name: TxsvcLossWithoutBody
    interval: 1m
    input_series:
      - {series: 'txsvc_messages_lost_total{broker="broker-a",result="without_body",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 40x120'}
      - {series: 'txsvc_messages_lost_total{broker="broker-b",result="without_body",instance="a:8080",job="txsvc"}', values: '_x5 40x120'}
      - {series: 'txsvc_messages_lost_total{broker="broker-c",result="resent",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 40x120'}
    alert_rule_test:
      - {alertname: TxsvcLossWithoutBody, eval_time: 4m}
      - alertname: TxsvcLossWithoutBody
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, broker: broker-a, severity: page}
            exp_annotations:
              summary: 'broker-a has lost confirmed messages that cannot be sent again'
              runbook_url: docs/alerts.md#txsvclosswithoutbody
          - exp_labels: {job: txsvc, broker: broker-b, severity: page}
            exp_annotations:
              summary: 'broker-b has lost confirmed messages that cannot be sent again'
              runbook_url: docs/alerts.md#txsvclosswithoutbody
      - {alertname: TxsvcLossWithoutBody, eval_time: 80m}
  - name: TxsvcDuplicatesSuspected
    interval: 1m
    input_series:
      - {series: 'txsvc_duplicates_suspected_total{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcDuplicatesSuspected, eval_time: 4m}
      - alertname: TxsvcDuplicatesSuspected
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'A message may be visible more than once, with one id'
              runbook_url: docs/alerts.md#txsvcduplicatessuspected
  - name: TxsvcBrokerStoresNothing
    interval: 1m
    input_series:
      - {series: 'txsvc_broker_breaker_open{broker="broker-a",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcBrokerStoresNothing, eval_time: 4m}
      - alertname: TxsvcBrokerStoresNothing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, broker: broker-a, severity: page}
            exp_annotations:
              summary: 'broker-a answers and stores no half messages'
              runbook_url: docs/alerts.md#txsvcbrokerstoresnothing
  - name: TxsvcNoHalfMessages
    interval: 1m
    input_series:
      - {series: 'txsvc_fallbacks_total{kind="order.create",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1+1x60'}
    alert_rule_test:
      - {alertname: TxsvcNoHalfMessages, eval_time: 4m}
      - alertname: TxsvcNoHalfMessages
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: order.create, severity: ticket}
            exp_annotations:
              summary: 'order.create goes on without half messages'
              runbook_url: docs/alerts.md#txsvcnohalfmessages
  - name: TxsvcKeysRefused
    interval: 1m
    input_series:
      - {series: 'txsvc_route_queues_missing{topic="orders",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 4x60'}
    alert_rule_test:
      - {alertname: TxsvcKeysRefused, eval_time: 4m}
      - alertname: TxsvcKeysRefused
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, topic: orders, severity: page}
            exp_annotations:
              summary: 'Shard keys of orders have no queue'
              runbook_url: docs/alerts.md#txsvckeysrefused
  - name: TxsvcNameserversDisagree
    interval: 1m
    input_series:
      - {series: 'txsvc_nameservers_disagree{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcNameserversDisagree, eval_time: 4m}
      - alertname: TxsvcNameserversDisagree
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'A name server is silent, or misses brokers that another one lists'
              runbook_url: docs/alerts.md#txsvcnameserversdisagree
  - name: TxsvcRoutesChange
    interval: 1m
    input_series:
      - {series: 'txsvc_route_changes_total{topic="orders",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+1x60'}
    alert_rule_test:
      - {alertname: TxsvcRoutesChange, eval_time: 4m}
      - alertname: TxsvcRoutesChange
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, topic: orders, severity: ticket}
            exp_annotations:
              summary: 'Queues of orders come and go'
              runbook_url: docs/alerts.md#txsvcrouteschange
  - name: TxsvcQueueSkew
    interval: 1m
    input_series:
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="0",instance="a:8080",job="txsvc"}', values: '0+600x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="1",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="2",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="3",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="4",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="5",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="6",instance="a:8080",job="txsvc"}', values: '0+6x120'}
      - {series: 'txsvc_queue_messages_total{topic="orders",broker="broker-a",queue="7",instance="a:8080",job="txsvc"}', values: '0+6x120'}
    alert_rule_test:
      - {alertname: TxsvcQueueSkew, eval_time: 4m}
      - alertname: TxsvcQueueSkew
        eval_time: 100m
        exp_alerts:
          - exp_labels: {job: txsvc, topic: orders, broker: broker-a, queue: '0', severity: ticket}
            exp_annotations:
              summary: 'broker-a:0 gets more than four times its share of orders'
              runbook_url: docs/alerts.md#txsvcqueueskew
  - name: TxsvcOutcomesUnknown
    interval: 1m
    input_series:
      - {series: 'txsvc_transactions_total{outcome="unknown",kind="order.create",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+1x60'}
    alert_rule_test:
      - {alertname: TxsvcOutcomesUnknown, eval_time: 4m}
      - alertname: TxsvcOutcomesUnknown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: page}
            exp_annotations:
              summary: 'The outcome of COMMITs is not known'
              runbook_url: docs/alerts.md#txsvcoutcomesunknown
  - name: TxsvcTransactionsFail
    interval: 1m
    input_series:
      - {series: 'txsvc_transactions_total{outcome="failed",kind="order.create",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+1x60'}
    alert_rule_test:
      - {alertname: TxsvcTransactionsFail, eval_time: 4m}
      - alertname: TxsvcTransactionsFail
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: order.create, severity: ticket}
            exp_annotations:
              summary: 'Requests of order.create fail'
              runbook_url: docs/alerts.md#txsvctransactionsfail
  - name: TxsvcPanics
    interval: 1m
    input_series:
      - {series: 'txsvc_panics_total{in="handler",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcPanics, eval_time: 4m}
      - alertname: TxsvcPanics
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, in: handler, severity: ticket}
            exp_annotations:
              summary: 'Code panics in handler'
              runbook_url: docs/alerts.md#txsvcpanics
  - name: TxsvcCheckbacksOpen
    interval: 1m
    input_series:
      - {series: 'txsvc_checkbacks_total{answer="unknown",kind="order.create",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+1x60'}
    alert_rule_test:
      - {alertname: TxsvcCheckbacksOpen, eval_time: 4m}
      - alertname: TxsvcCheckbacksOpen
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: order.create, severity: ticket}
            exp_annotations:
              summary: 'Local transactions of order.create hang'
              runbook_url: docs/alerts.md#txsvccheckbacksopen
  - name: TxsvcGroupShared
    interval: 1m
    input_series:
      - {series: 'txsvc_checkbacks_total{answer="foreign",kind="",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1+1x60'}
    alert_rule_test:
      - {alertname: TxsvcGroupShared, eval_time: 4m}
      - alertname: TxsvcGroupShared
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: page}
            exp_annotations:
              summary: 'Another service uses the same producer group'
              runbook_url: docs/alerts.md#txsvcgroupshared
  - name: TxsvcOverloaded
    interval: 1m
    input_series:
      - {series: 'txsvc_shed_total{reason="shed",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+60x60'}
    alert_rule_test:
      - {alertname: TxsvcOverloaded, eval_time: 4m}
      - alertname: TxsvcOverloaded
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'Requests are refused because too many come'
              runbook_url: docs/alerts.md#txsvcoverloaded
  - name: TxsvcKeysUnknown
    interval: 1m
    input_series:
      - {series: 'http_request_duration_seconds_count{method="POST",route="/v1/orders",status="401",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+60x60'}
    alert_rule_test:
      - {alertname: TxsvcKeysUnknown, eval_time: 4m}
      - alertname: TxsvcKeysUnknown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'Clients send keys that are unknown or have expired'
              runbook_url: docs/alerts.md#txsvckeysunknown
  - name: TxsvcMessagesLost
    interval: 1m
    input_series:
      - {series: 'txsvc_messages_total{mode="async",status="DROPPED",topic="notes",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcMessagesLost, eval_time: 4m}
      - alertname: TxsvcMessagesLost
        eval_time: 9m
        exp_alerts:
          - exp_labels: {job: txsvc, topic: notes, severity: page}
            exp_annotations:
              summary: 'Messages of mode async to notes were not sent'
              runbook_url: docs/alerts.md#txsvcmessageslost
  - name: TxsvcMessagesUnconfirmed
    interval: 1m
    input_series:
      - {series: 'txsvc_messages_total{mode="async",status="UNCONFIRMED",topic="notes",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcMessagesUnconfirmed, eval_time: 4m}
      - alertname: TxsvcMessagesUnconfirmed
        eval_time: 9m
        exp_alerts:
          - exp_labels: {job: txsvc, topic: notes, severity: ticket}
            exp_annotations:
              summary: 'Messages of mode async to notes may be lost'
              runbook_url: docs/alerts.md#txsvcmessagesunconfirmed
  - name: TxsvcMessagesWait
    interval: 1m
    input_series:
      - {series: 'txsvc_messages_waiting{instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 2000x60'}
    alert_rule_test:
      - {alertname: TxsvcMessagesWait, eval_time: 4m}
      - alertname: TxsvcMessagesWait
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: 'a:8080', job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'Messages of mode async wait for a broker'
              runbook_url: docs/alerts.md#txsvcmessageswait
  - name: TxsvcDecisionsMissing
    interval: 1m
    input_series:
      - {series: 'txsvc_prepared_expiring{kind="invoice.issue",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 3x60'}
    alert_rule_test:
      - {alertname: TxsvcDecisionsMissing, eval_time: 4m}
      - alertname: TxsvcDecisionsMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: invoice.issue, severity: page}
            exp_annotations:
              summary: 'Transactions of invoice.issue reach their expiry undecided'
              runbook_url: docs/alerts.md#txsvcdecisionsmissing
  - name: TxsvcDecisionsOverdue
    interval: 1m
    input_series:
      - {series: 'txsvc_prepared_overdue{kind="invoice.issue",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcDecisionsOverdue, eval_time: 15m}
      - alertname: TxsvcDecisionsOverdue
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: invoice.issue, severity: ticket}
            exp_annotations:
              summary: 'Transactions of invoice.issue stay prepared until their participant or an operator decides'
              runbook_url: docs/alerts.md#txsvcdecisionsoverdue
  - name: TxsvcParticipantSilent
    interval: 1m
    input_series:
      - {series: 'txsvc_check_url_calls_total{kind="invoice.issue",result="timeout",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 0+1x60'}
    alert_rule_test:
      - {alertname: TxsvcParticipantSilent, eval_time: 4m}
      - alertname: TxsvcParticipantSilent
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: invoice.issue, result: timeout, severity: ticket}
            exp_annotations:
              summary: 'The participant of invoice.issue does not answer: timeout'
              runbook_url: docs/alerts.md#txsvcparticipantsilent
  - name: TxsvcDecidedByExpiry
    interval: 1m
    input_series:
      - {series: 'txsvc_decisions_total{by="expiry",decision="rollback",kind="invoice.issue",instance="a:8080",job="txsvc"}', values: '0 0 0 0 0 1x60'}
    alert_rule_test:
      - {alertname: TxsvcDecidedByExpiry, eval_time: 4m}
      - alertname: TxsvcDecidedByExpiry
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, kind: invoice.issue, severity: ticket}
            exp_annotations:
              summary: 'Transactions of invoice.issue expired undecided'
              runbook_url: docs/alerts.md#txsvcdecidedbyexpiry
  - name: TxsvcKeyExpires
    interval: 1m
    input_series: # 1210200 is two weeks and ten minutes
      - {series: 'txsvc_api_key_expiry_timestamp_seconds{name="checkout",instance="a:8080",job="txsvc"}', values: '1210200x60'}
      - {series: 'txsvc_api_key_expiry_timestamp_seconds{name="rotated",instance="a:8080",job="txsvc"}', values: '1210200x15 7776000x45'}
      - {series: 'txsvc_api_key_expiry_timestamp_seconds{name="revoked",instance="a:8080",job="txsvc"}', values: '1210200x15 stale'}
    alert_rule_test:
      - {alertname: TxsvcKeyExpires, eval_time: 9m}
      - alertname: TxsvcKeyExpires
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: txsvc, name: checkout, severity: ticket}
            exp_annotations:
              summary: 'The API key checkout expires within two weeks, or has expired'
              runbook_url: docs/alerts.md#txsvckeyexpires
  - name: TxsvcRetentionBehind
    interval: 1m
    input_series:
      - {series: 'txsvc_retention_behind_seconds{instance="a:8080",job="txsvc"}', values: '3600 3600 3600 3600 3600 25000x60'}
    alert_rule_test:
      - {alertname: TxsvcRetentionBehind, eval_time: 4m}
      - alertname: TxsvcRetentionBehind
        eval_time: 45m
        exp_alerts:
          - exp_labels: {job: txsvc, severity: ticket}
            exp_annotations:
              summary: 'Transactions that are older than the retention are not deleted'
              runbook_url: docs/alerts.md#txsvcretentionbehind
