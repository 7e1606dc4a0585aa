package config

import (
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/util/nearest"
)

// fileReader reads the file's topics and kinds, and checks what they say about
// one another.
type fileReader struct {
	*reader
	selectors     *selectorReader
	kindReader    *kindReader
	orderedTopics []entry // the ordered topics, with the field that makes them ordered
}

func newFileReader(text string, dir fs.FS, types selector.Registry) *fileReader {
	r := &reader{text: text, lines: strings.Split(text, "\n")}
	selectors := &selectorReader{reader: r, types: types}
	kinds := &kindReader{
		reader:     r,
		selectors:  selectors,
		locals:     localReader{reader: r},
		dir:        dir,
		kindByPath: make(map[string]string),
	}

	return &fileReader{reader: r, selectors: selectors, kindReader: kinds}
}

// file reads the whole file. Selectors come last, because the topics may come
// after the kinds.
func (r *fileReader) file() *File {
	root := r.document()
	if root == nil {
		return nil
	}

	file := &File{
		Kinds:  make(map[string]Kind),
		Topics: make(map[string]Topic),
		Source: make(map[string]string),
	}

	top := field{node: root}
	entries, ok := r.entries(top)
	if !ok {
		return nil
	}

	declared := false
	seen := r.readFields(withoutExtensions(entries), map[string]func(field){
		"kinds":  func(f field) { r.kindReader.readKinds(f, file) },
		"topics": func(f field) { declared = r.topics(f, file) },
	})

	// With topics and no kinds, the service still sends messages that are
	// published in SQL.
	if (!seen["kinds"] || r.kindReader.isEmpty) && len(file.Topics) == 0 {
		r.addProblem(top, "at least one kind or topic is needed")
	}

	if declared {
		r.checkTopicsDeclared(file)
	}

	file.applyDefaultSelectors()
	r.inheritOrder(file)
	r.checkOrder(file)
	r.fixTags(file)

	return file
}

// checkTopicsDeclared checks that all topics of kinds are declared, if the file
// declares any. A topic that only a kind names would have the default selector,
// and its name may be misspelt.
func (r *fileReader) checkTopicsDeclared(file *File) {
	declared := slices.Sorted(maps.Keys(file.Topics))
	for _, e := range r.kindReader.topicRefs {
		if slices.Contains(declared, e.name) {
			continue
		}

		suggestion := ""
		if name, ok := nearest.Name(e.name, declared); ok {
			suggestion = "; " + name + " is"
		}

		r.addProblem(e.field, "the topic %s is not declared in topics%s", e.name, suggestion)
	}
}
