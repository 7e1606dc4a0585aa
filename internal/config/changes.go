package config

import (
	"bytes"
	"maps"
	"slices"
)

// Changes compares this file with an earlier one. It returns the added, removed
// and changed kinds and topics, sorted, by names such as kinds.order.create. A
// kind also counts as changed when its schema file or an inherited option has changed.
func (file *File) Changes(earlier *File) (added, removed, changed []string) {
	// The lists are not nil, so that JSON logs show [] instead of null.
	added = []string{}
	removed = []string{}
	changed = []string{}

	for _, name := range slices.Sorted(maps.Keys(file.Source)) {
		before, ok := earlier.Source[name]
		if !ok {
			added = append(added, name)
		} else if before != file.Source[name] {
			changed = append(changed, name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(earlier.Source)) {
		if _, ok := file.Source[name]; !ok {
			removed = append(removed, name)
		}
	}

	for name, kind := range file.Kinds {
		path := "kinds." + name
		before, ok := earlier.Kinds[name]
		if !ok || slices.Contains(changed, path) {
			continue
		}

		hasOtherDefaults := kind.Ordered != before.Ordered || kind.FixedTag != before.FixedTag
		if hasOtherDefaults || !bytes.Equal(schemaDocument(kind), schemaDocument(before)) {
			changed = append(changed, path)
		}
	}
	slices.Sort(changed)

	return added, removed, changed
}

func schemaDocument(kind Kind) []byte {
	if kind.Schema == nil {
		return nil
	}
	return kind.Schema.Document()
}
