# Strings of a few values are Literals and not classes of their own.
literal_enums: true
# The answers of GET /openapi.yaml, POST /v1/reconciliations and POST /v1/dead-letters/replays are texts, which the caller parses.
content_type_overrides:
  application/yaml: text/plain
  application/x-ndjson: text/plain
