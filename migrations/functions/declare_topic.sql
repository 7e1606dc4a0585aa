-- Lets txsvc.publish accept a topic in a database that no service has seen, as in
-- a test. It leaves a known topic alone.
CREATE FUNCTION txsvc.declare_topic(
    topic text, ordered boolean DEFAULT false, key_type text DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (topic COLLATE "C" ~ '^[%|a-zA-Z0-9_-]{1,127}$') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.declare_topic: topic must have 1 to 127 characters of a-z A-Z 0-9 _ - %% |'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF key_type NOT IN ('long', 'int') THEN
        RAISE EXCEPTION 'txsvc.declare_topic: key_type must be long, int or null'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    INSERT INTO txsvc.topics (name, ordered, selector)
        VALUES (topic, ordered,
            coalesce('{"type":"java_hash","key_type":"' || key_type || '"}', '{"type":"hash"}'))
        ON CONFLICT DO NOTHING;

    -- The new row keeps other sessions from adding the batch lease, too. A retired
    -- topic still has its batch lease.
    IF FOUND AND NOT EXISTS (SELECT FROM txsvc.sending s WHERE s.topic = declare_topic.topic) THEN
        INSERT INTO txsvc.sending (topic) VALUES (topic);
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.declare_topic FROM PUBLIC;
