databaseChangeLog:
  - changeSet:
      id: txsvc-inbox
      author: txsvc
      runOnChange: true
      changes:
        - sqlFile: {path: txsvc/inbox.sql, splitStatements: false, stripComments: false}
  - changeSet:
      id: txsvc-schema
      author: txsvc
      runOnChange: true
      changes:
        - sqlFile: {path: txsvc/schema.sql, splitStatements: false, stripComments: false}
