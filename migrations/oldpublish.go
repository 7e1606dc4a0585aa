package migrations

import (
	"context"
	"fmt"

	"github.com/pressly/goose/v3"
)

// languageVersion is the migration that turns txsvc.publish from PL/pgSQL into SQL. A
// running statement keeps a function's language, but reads its source again for
// each row. So a statement that publishes several rows would fail.
const languageVersion = 108

// setPublishAside renames the function in PL/pgSQL, so running statements keep it, and puts
// one in SQL in its place. Migration 146 drops the first. It does nothing if a view
// or another object refers to the function, because that would prevent the drop.
const setPublishAside = `DO $$
DECLARE
	old CONSTANT oid := to_regprocedure('txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)');
	signature CONSTANT text := old::regprocedure;
	given record;
BEGIN
	IF NOT EXISTS (SELECT FROM pg_proc WHERE oid = old AND prosecdef)
			OR EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = old) THEN
		RETURN;
	END IF;

	EXECUTE format('ALTER FUNCTION %s RENAME TO old_publish', signature);
	EXECUTE format('CREATE FUNCTION txsvc.publish(%s) RETURNS text LANGUAGE sql AS %L',
		pg_get_function_arguments(old), 'SELECT txsvc.old_publish($1, $2, $3, $4, $5, $6, $7, $8)');

	EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', signature);
	FOR given IN SELECT a.* FROM pg_proc p, aclexplode(p.proacl) AS a WHERE p.oid = old LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s %s', signature,
			CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END,
			CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END);
	END LOOP;
END $$`

// prepareLanguageChange makes migration 108 safe for running statements, if it is
// missing and somebody can publish.
func prepareLanguageChange(ctx context.Context, as logins, provider *goose.Provider, notify func(string)) error {
	if applied, err := appliedVersions(ctx, as.owner, Core); err != nil || applied[languageVersion] {
		return err
	}
	if found, err := hasTopics(ctx, as.owner); err != nil || !found {
		return err
	}

	if err := applyBesidePublishers(ctx, as, provider, languageVersion-1, notify); err != nil {
		return err
	}
	if _, err := as.owner.ExecContext(ctx, setPublishAside); err != nil {
		return fmt.Errorf("preparing txsvc.publish for migration %d: %w", languageVersion, err)
	}

	return nil
}
