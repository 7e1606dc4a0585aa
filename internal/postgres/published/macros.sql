-- The macros that several files of this package use.

-- macro: is_note_of(topic)
-- note_of as a condition, for a statement that changes or locks the row. With
-- ">=", the row still matches after a concurrent statement has raised its key.
(topic = {topic} AND batch >= (SELECT batch FROM {note_of({topic})}))

-- macro: valid_floor(floor)
-- A topic's floor in txsvc.published, or 0 if the floors were found on another
-- server or sequence. The subquery runs once for each statement.
CASE WHEN (SELECT {floors_origin} = @origin) THEN {floor} ELSE 0 END

-- macro: index_in(place, places)
-- The position of a place in a sorted array, by a binary search. Statements look
-- messages up in arrays instead of joining them, because with wrong statistics
-- a join reads the whole backlog for each batch.
width_bucket({place}, {places}::bigint[])

-- macro: is_among(place, places)
-- True if the sorted array has the place. Otherwise it is false or NULL.
({place} = ({places}::bigint[])[{index_in({place}, {places})}])

-- macro: is_in_range(place, places)
-- The place lies between the ends of the sorted array. This limits an index scan.
({place} BETWEEN ({places}::bigint[])[1] AND ({places}::bigint[])[cardinality({places}::bigint[])])
