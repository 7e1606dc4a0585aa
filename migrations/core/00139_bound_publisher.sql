-- +goose Up

-- A binding is a row with a role's name, so a role that is renamed, or restored
-- without rows, keeps its right to publish and loses its limits. A privilege
-- follows its role in both cases. So each bound role holds the grant option on
-- this domain as a mark, and txsvc.apply_binding refuses a marked role without a
-- row. The domain has no other use, and neither PUBLIC nor a GRANT … ON ALL gives
-- a role that option.
-- +goose StatementBegin
DO $$
DECLARE
    bound regrole;
BEGIN
    IF to_regtype('txsvc.bound_publisher') IS NULL THEN
        CREATE DOMAIN txsvc.bound_publisher AS boolean;
    END IF;

    FOR bound IN SELECT id FROM txsvc.publishers p, to_regrole(quote_ident(p.name)) AS id WHERE id IS NOT NULL LOOP
        EXECUTE format('GRANT USAGE ON DOMAIN txsvc.bound_publisher TO %s WITH GRANT OPTION', bound);
    END LOOP;
END $$;
-- +goose StatementEnd
