<!--
  Puts the SQL files into the jar. spring.sql.init splits a script at each semicolon outside single
  quotes, so each file becomes one statement in such quotes. Both statements can run again.
-->
<project default="sql">
  <property name="into" location="target/classes/txsvc"/>
  <property name="flyway" location="target/classes/txsvc-flyway"/>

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

    <!--
      A callback of Flyway has no version or checksum that could clash with the application's. Each
      location under txsvc-flyway has only one callback, because validateMigrationNaming refuses
      other files. The location txsvc stays for the applications that name it.
    -->
    <copy file="${into}/schema.sql" tofile="${into}/beforeMigrate__txsvc.sql" overwrite="true"/>
    <copy file="${into}/schema.sql" tofile="${flyway}/schema/beforeMigrate__txsvc_schema.sql" overwrite="true"/>
    <copy file="${into}/inbox.sql" tofile="${flyway}/inbox/beforeMigrate__txsvc_inbox.sql" overwrite="true"/>
    <copy file="../inbox/inbox-mysql.sql" tofile="${flyway}/inbox-mysql/beforeMigrate__txsvc_inbox.sql" overwrite="true"/>

    <copy file="../inbox/inbox-mysql.sql" todir="${into}" overwrite="true"/>
  </target>
</project>
