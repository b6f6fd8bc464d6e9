# Gives most attributes a series, with many features of the exporter.
lowercaseOutputName: true
lowercaseOutputLabelNames: true
excludeObjectNames: ["kafka.*:name=NumLogSegments,*"]
rules:
  - pattern: 'raft-metrics><>current-state: (\w+)'
    name: quorum_role_info
    labels: {role: $1}
    value: 1
  - pattern: 'name=(?<what>\w+)PerSec, topic=(.+)><>Count'
    name: topic-${what}
    labels: {Topic: $2}
    type: COUNTER
    cache: true
  - pattern: 'name=Size, topic=(.+), partition=(\d+)><>Value'
    name: log_bits_total
    labels: {log: $1/$2}
    valueFactor: 8
    type: GAUGE
  - pattern: 'name=LogStartOffset, topic=(?!__)'
    name: ambiguous
  - pattern: '^kafka\.'
    attrNameSnakeCase: true
