-- macro: caller_stayed_longer
-- The caller has used another incarnation until after the last comparison was asked for.
-- @left is the time since it left that incarnation, or NULL.
b.noticed_at < clock_timestamp() - @left::interval


-- name: recordIncarnation
-- Stores a broker's incarnation, and asks for a comparison if one is needed.
--
-- A time in the future is from a clock that was set back since, so the true time
-- may be up to @skew earlier. The comparison begins at once, so it cannot wait for
-- upkeep.Clock.
INSERT INTO txsvc.brokers AS b (broker, run, seen_at, known_since)
VALUES (@broker, @incarnation, clock_timestamp(), clock_timestamp() - @lease::interval)
ON CONFLICT (broker) DO UPDATE
SET run = @incarnation,
    comparing = true,
    noticed_at = clock_timestamp(),
    run_changed = b.run <> @incarnation OR @left::interval IS NOT NULL OR b.comparing AND b.run_changed,
    seen_at = CASE
        WHEN b.run = @incarnation AND {caller_stayed_longer}
            THEN least(b.seen_at, greatest(b.noticed_at, b.known_since))
        WHEN b.seen_at BETWEEN clock_timestamp() AND clock_timestamp() + @skew::interval
            THEN b.seen_at - @skew::interval
        ELSE b.seen_at END,
    known_since = CASE WHEN b.known_since > clock_timestamp() THEN b.known_since - @skew::interval
        ELSE b.known_since END
-- The incarnation is new, or cannot be told from other incarnations.
WHERE b.run <> @incarnation OR @incarnation = ''
    -- No replica has seen the incarnation for a while, so it may have been a slave meanwhile.
    OR NOT b.comparing AND b.seen_at < clock_timestamp() - @unseen::interval
    OR {caller_stayed_longer};


-- name: touchIncarnation
-- Stores that the incarnation has answered @age ago, and returns the row as it was before.
-- It writes at most once a second, and also replaces a time in the future. A crash
-- may undo the change, which only widens the next comparison.
WITH seen AS (
    UPDATE txsvc.brokers SET seen_at = clock_timestamp() - @age::interval
    WHERE broker = @broker AND run = @incarnation AND NOT comparing
        AND seen_at NOT BETWEEN clock_timestamp() - @age::interval - interval '1 second' AND clock_timestamp()
    RETURNING set_config('synchronous_commit', 'off', true))
SELECT broker, run, comparing, greatest(noticed_at, known_since), seen_at, known_since, run_changed
FROM txsvc.brokers WHERE broker = @broker;
