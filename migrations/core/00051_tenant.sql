-- +goose Up
-- The tenant that owns the transaction. The id of a tenant's transaction begins with the tenant and a slash. So equal ids of
-- two tenants are two rows, and no query needs this column to find one. Null means that the transaction belongs to no
-- tenant. Fences also have null, because half messages do not name a tenant. The previous version writes null, and does not
-- support tenants.
ALTER TABLE txsvc.transactions ADD COLUMN tenant text;

-- Add the column at the end of the view. The rest of the view stays as the last migration has defined it.
-- +goose StatementBegin
DO $$
DECLARE
    definition text := regexp_replace(pg_get_viewdef('txsvc.current'::regclass), ',(\s*(\w+\.)?)fenced(\s+FROM)', ',\1fenced,\1tenant\3');
BEGIN
    EXECUTE 'CREATE OR REPLACE VIEW txsvc.current AS ' || definition;
    PERFORM tenant FROM txsvc.current LIMIT 0; -- fails where the text was not as expected
END $$;
-- +goose StatementEnd
