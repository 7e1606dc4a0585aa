<!--
  Puts the SQL files into the jar. spring.sql.init splits a script at each semicolon outside single
  quotes, so each file becomes one statement in such quotes. Both statements can run again.
-->
<project default="sql">
  <property name="into" location="target/classes/txsvc"/>

  <target name="sql">
    <concat destfile="${into}/schema.sql" encoding="UTF-8" outputencoding="UTF-8">
      <header filtering="no">DO 'BEGIN IF to_regclass(''txsvc.migrations_core'') IS NULL THEN EXECUTE $schema$&#10;</header>
      <filelist dir="../../migrations" files="schema.sql"/>
      <filterchain><replacestring from="'" to="''"/></filterchain>
      <footer filtering="no">$schema$; END IF; END';&#10;</footer>
    </concat>

    <concat destfile="${into}/inbox.sql" encoding="UTF-8" outputencoding="UTF-8">
      <header filtering="no">DO 'BEGIN EXECUTE $inbox$&#10;</header>
      <filelist dir="../inbox" files="inbox.sql"/>
      <filterchain><replacestring from="'" to="''"/></filterchain>
      <footer filtering="no">$inbox$; END';&#10;</footer>
    </concat>

    <!-- A callback of Flyway has no version or checksum that could clash with the application's. -->
    <copy file="${into}/schema.sql" tofile="${into}/beforeMigrate__txsvc.sql" overwrite="true"/>
  </target>
</project>
