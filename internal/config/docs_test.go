package config_test

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/manual"
)

// geoRegistry stands for the selector of examples/custom, which is in another module.
var geoRegistry = registry(map[string]selector.Factory{"geo": func(options selector.Decode) (txn.Selector, error) {
	var o struct {
		Regions map[string][]int `yaml:"regions"`
	}
	return keyedSelector{}, options(&o)
}})

// keyedSelector is a selector that uses the shard key alone.
type keyedSelector struct{ customSelector }

func (keyedSelector) ByShardKey() bool { return true }

// The service reads the kinds in the README and the pages on kinds without a warning.
func TestPagesWithKinds(t *testing.T) {
	for _, page := range []string{"../../README.md", "../../docs/kinds.md", "../../docs/external.md"} {
		examples := slices.DeleteFunc(manual.Blocks(t, page, "yaml"), func(text string) bool {
			return strings.Contains(manual.Text(t, ownCodeSection), text)
		})
		if len(examples) == 0 {
			t.Errorf("%s: got no example", page)
		}

		for _, text := range examples {
			file, err := config.Parse("kinds.yaml", []byte(text), os.DirFS("."), selector.Registry{})
			if err != nil || len(file.Warnings) > 0 {
				t.Errorf("%s: got the error %v and the warnings %v, want none", page, err, file)
			}
		}
	}
}

// The service reads the examples of the pages about routing and users' own code
// without a warning.
func TestPagesWithSelectors(t *testing.T) {
	examples := slices.Concat(manual.Blocks(t, "../../docs/routing.md", "yaml"),
		manual.Blocks(t, ownCodeSection, "yaml"))
	if len(examples) < 4 {
		t.Errorf("got %d examples, want at least 4", len(examples))
	}

	for _, text := range examples {
		complete := text
		if !strings.Contains(text, "kinds:") {
			topic := regexp.MustCompile(`(?m)^  (\w+):`).FindStringSubmatch(text)[1]
			complete += "kinds:\n  any:\n    topic: " + topic + "\n    local: {handler: h}\n"
		}

		file, err := config.Parse("kinds.yaml", []byte(complete), nil, geoRegistry)
		if err != nil {
			t.Errorf("%v\n%s", err, complete)
		} else if len(file.Warnings) > 0 {
			t.Errorf("got the warnings %v\n%s", file.Warnings, complete)
		}
	}
}

const ownCodeSection = "../../docs/kinds.md#your-own-code"

// The page about users' own code shows the configuration of examples/custom.
func TestOwnCodePageShowsTheExample(t *testing.T) {
	example, err := os.ReadFile("../../examples/custom/custom.yaml")
	if err != nil {
		t.Fatal(err)
	}

	if text := manual.Blocks(t, ownCodeSection, "yaml")[0]; !bytes.Contains(example, []byte(text)) {
		t.Errorf("the example is not that of examples/custom:\n%s", text)
	}
}
