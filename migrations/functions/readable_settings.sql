-- Returns those of the names that txsvc.save_settings can save: the standard settings
-- that the caller may read, and all custom settings. The service finds the names in the
-- text of stored functions, where the word after SET can also be a column.
CREATE FUNCTION txsvc.readable_settings(names text[]) RETURNS SETOF text
LANGUAGE plpgsql
AS $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY names LOOP
        BEGIN
            IF current_setting(name, true) IS NOT NULL OR name LIKE '%.%' THEN
                RETURN NEXT name;
            END IF;
        EXCEPTION WHEN insufficient_privilege THEN
            CONTINUE;
        END;
    END LOOP;
END $$;
