-- Returns a text that changes whenever a row may have appeared below a floor: the
-- server has restarted, the sequence txsvc.seq was replaced, or
-- txsvc.count_revival has fired. Floors hold only while the text stays the same;
-- see package floors.
CREATE FUNCTION txsvc.revision() RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN pg_catalog.concat_ws(' ',
        pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time())::bigint,
        pg_catalog.pg_relation_filenode('txsvc.seq'),
            (SELECT last_value + is_called::int FROM txsvc.revivals));
END $$;
