databaseChangeLog:
  - changeSet:
      id: people
      author: test
      changes:
        - createTable:
            tableName: people
            columns:
              - column: {name: id, type: int, autoIncrement: true, constraints: {primaryKey: true}}
              - column: {name: given, type: varchar(20), defaultValue: Ada}
              - column: {name: family, type: varchar(20), defaultValue: Byron}
              - column: {name: city, type: varchar(20), remarks: Where they live}
              - column: {name: age, type: varchar(3)}
        - insert: {tableName: people, columns: [column: {name: city, value: London}]}
  - changeSet:
      id: refactor
      author: test
      preConditions: [columnExists: {tableName: people, columnName: given}]
      changes:
        - mergeColumns: {tableName: people, column1Name: given, joinString: " ", column2Name: family,
                         finalColumnName: name, finalColumnType: text}
        - addLookupTable: {existingTableName: people, existingColumnName: city, newTableName: cities, newColumnName: name}
        - modifyDataType: {tableName: people, columnName: age, newDataType: int}
        - addNotNullConstraint: {tableName: people, columnName: age, defaultNullValue: "0"}
        - addUniqueConstraint: {tableName: people, columnNames: "name, city", deferrable: true}
        - createSequence: {sequenceName: passports, startValue: 100, incrementBy: 10}
  - changeSet:
      id: residents
      author: test
      changes:
        - createIndex: {tableName: people, indexName: by_age, columns: [column: {name: age, descending: true}]}
        - createView: {viewName: residents, selectQuery: "SELECT name, city FROM people"}
