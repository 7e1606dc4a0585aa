-- macro: loss_columns(rewound, is_due)
-- The fields of txn.Loss. The arguments are the values of its fields for the rewound
-- groups, and for whether a review is due.
broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups, {rewound},
coalesce(seen_at, noticed_at), cuts, unreadable, {is_due}

-- macro: is_unclaimed
-- A review_at far in the future is from a clock that was ahead.
review_at NOT BETWEEN now() AND now() + interval '1 minute'

-- macro: needs_review
cuts || unreadable <> '[]' AND {is_unclaimed}

-- macro: is_listed
-- Leaves out old losses, and comparisons that stayed open and then found nothing.
(state = 'waiting' OR noticed_at > now() - interval '30 days')
AND (missing > 0 OR groups || rewound || cuts || unreadable <> '[]')

-- macro: state_after_repair(groups, unreadable)
CASE WHEN {groups} <> '[]' THEN 'groups_ahead' WHEN {unreadable} <> '[]' THEN 'unchecked' ELSE 'repaired' END


-- name: recordLoss
-- Adds up the counts if a loss is compared more than once.
WITH forgotten AS (
    DELETE FROM txsvc.losses WHERE noticed_at < now() - interval '30 days' AND state <> 'waiting')
INSERT INTO txsvc.losses AS l (broker, state, noticed_at, first_at, last_at, missing, without_body,
    empty_store, seen_at, unreadable, groups)
VALUES (@broker, @state, @noticed_at, @first_at, @last_at, @missing, @without_body,
    @empty_store, @seen_at, coalesce(@unreadable::jsonb, '[]'), '[]')
ON CONFLICT (broker, noticed_at) DO UPDATE
SET state = CASE WHEN l.state = 'waiting' THEN l.state ELSE excluded.state END,
    -- Each comparison finds the messages without a body again.
    missing = CASE WHEN l.state = 'waiting' THEN l.missing
        ELSE l.missing + excluded.missing - least(l.without_body, excluded.without_body) END,
    without_body = greatest(l.without_body, excluded.without_body),
    first_at = CASE
        WHEN l.missing = 0 THEN excluded.first_at
        WHEN excluded.missing = 0 THEN l.first_at
        ELSE least(l.first_at, excluded.first_at) END,
    last_at = greatest(l.last_at, excluded.last_at),
    unreadable = coalesce(@unreadable::jsonb, l.unreadable)
WHERE l.state <> 'handled';


-- name: claimLoss
UPDATE txsvc.losses SET review_at = now() + @lease::interval
WHERE broker = @broker AND noticed_at = @noticed_at AND {is_unclaimed}
RETURNING {loss_columns(rewound, true)};


-- name: releaseLoss
-- Keeps an operator's decision, unless further groups need one.
UPDATE txsvc.losses
SET review_at = now() + @pause::interval,
    groups = coalesce(@groups::jsonb, '[]'),
    rewound = coalesce(@rewound::jsonb, '[]'),
    cuts = coalesce(@cuts::jsonb, '[]'),
    unreadable = CASE state WHEN 'handled' THEN '[]' ELSE coalesce(@unreadable::jsonb, '[]') END,
    state = CASE
        WHEN state IN ('repairing', 'waiting') OR state = 'handled' AND groups = coalesce(@groups, '[]') THEN state
        ELSE {state_after_repair(@groups, @unreadable)} END
WHERE broker = @broker AND noticed_at = @noticed_at;


-- name: selectLosses
SELECT {loss_columns(rewound, {needs_review})}
FROM txsvc.losses WHERE {is_listed}
ORDER BY noticed_at DESC, broker LIMIT 1000;


-- name: selectOpenLosses
-- Has the condition of txn.Loss.IsOpen. Each replica runs it twice a second while a
-- loss is open, so it reads rewound, which is most of a row, only when it is needed.
SELECT {loss_columns(CASE WHEN is_due THEN rewound ELSE '[]' END, is_due)}
FROM txsvc.losses, LATERAL (SELECT (cuts <> '[]' OR unreadable <> '[]') AND {is_unclaimed}) AS review (is_due)
WHERE (state NOT IN ('handled', 'repaired') OR cuts <> '[]') AND {is_listed}
ORDER BY noticed_at DESC, broker LIMIT 1000;


-- name: selectLossesOf
SELECT {loss_columns(rewound, {needs_review})}
FROM txsvc.losses WHERE broker = @broker AND (noticed_at >= @since OR cuts <> '[]') AND {is_listed}
ORDER BY noticed_at DESC LIMIT 1000;


-- name: endRepairs
-- Does not wait for parked messages, because other alerts report those.
UPDATE txsvc.losses l SET state = {state_after_repair(groups, unreadable)}
WHERE state = 'repairing'
    AND NOT EXISTS (SELECT FROM txsvc.brokers b WHERE b.broker = l.broker AND b.comparing)
    AND NOT EXISTS (SELECT FROM txsvc.transactions t
        WHERE {is_retried(t)} AND {in_due_index(t)} AND t.broker = l.broker AND t.resent_at >= l.noticed_at);
