-- The macros that several files of this package use.

-- macro: is_batch_lease_of(topic)
-- batch_lease_of as a condition, for a statement that changes or locks the row. With
-- ">=", the row still matches after a concurrent statement has raised its key.
(topic = {topic} AND batch >= (SELECT batch FROM {batch_lease_of({topic})}))

-- macro: valid_floor(floor)
-- A topic's floor in txsvc.published, or 0 if the floors were found on another
-- server or sequence. The subquery runs once for each statement.
CASE WHEN (SELECT {floors_origin} = @origin) THEN {floor} ELSE 0 END

-- macro: index_in(seq, seqs)
-- The position of a sequence number in a sorted array, by a binary search. Statements
-- look messages up in arrays instead of joining them, because with wrong statistics
-- a join reads the whole backlog for each batch.
width_bucket({seq}, {seqs}::bigint[])

-- macro: is_among(seq, seqs)
-- True if the sorted array has the sequence number. Otherwise it is false or NULL.
({seq} = ({seqs}::bigint[])[{index_in({seq}, {seqs})}])

-- macro: is_in_range(seq, seqs)
-- The sequence number lies between the ends of the sorted array. This limits an index
-- scan.
({seq} BETWEEN ({seqs}::bigint[])[1] AND ({seqs}::bigint[])[cardinality({seqs}::bigint[])])
