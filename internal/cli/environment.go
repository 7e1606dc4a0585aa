package cli

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/alecthomas/kong"

	"github.com/txsvc/txsvc/internal/util/nearest"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// listMapper parses settings that are lists. It ignores spaces around commas, and
// empty entries.
var listMapper = kong.TypeMapper(reflect.TypeFor[[]string](),
	kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
		var text string
		if err := ctx.Scan.PopValueInto("list", &text); err != nil {
			return err
		}

		separators := ","
		if ctx.Value.Name == "nameservers" { // RocketMQ's own tools separate them by semicolons
			separators = ",;"
		}

		isSeparator := func(c rune) bool { return strings.ContainsRune(separators, c) }
		for _, item := range strings.FieldsFunc(text, isSeparator) {
			if item = strings.TrimSpace(item); item != "" {
				target.Set(reflect.Append(target, reflect.ValueOf(item)))
			}
		}

		return nil
	}))

const envPrefix = "TXSVC_"

// nonSettingVariables matches variables that begin with TXSVC_ but are not settings.
// Kubernetes creates some for a Service named txsvc.
var nonSettingVariables = regexp.MustCompile(
	`^TXSVC_(.*_)?(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT(_\d+_(TCP|UDP|SCTP)(_.*)?)?)$` +
		`|^TXSVC_(TEST_.*|FAILPOINT.*)$`)

// unknownVariableWarnings returns a warning for each variable that looks like a
// setting but is not one. Warnings omit the value, which may be a secret.
func unknownVariableWarnings(model *kong.Application, environ []string) (warnings []string) {
	var known []string
	_ = kong.Visit(model, func(node kong.Visitable, next kong.Next) error {
		if flag, ok := node.(*kong.Flag); ok {
			for _, name := range flag.Envs {
				known = append(known, strings.TrimPrefix(name, envPrefix))
			}
		}
		return next(nil)
	})

	kindsFile := sync.OnceValue(func() string { // kinds can name variables that hold secrets
		text, _ := plaintext.ReadFile(os.Getenv("TXSVC_CONFIG"))
		return string(text)
	})

	for _, variable := range environ {
		full, _, _ := strings.Cut(variable, "=")
		name, hasPrefix := strings.CutPrefix(full, envPrefix)
		if !hasPrefix || slices.Contains(known, name) {
			continue
		}
		if nonSettingVariables.MatchString(full) || strings.Contains(kindsFile(), full) {
			continue
		}

		text := full + " is not a setting"
		if suggestion, ok := nearest.Name(name, known); ok {
			text += "; did you mean " + envPrefix + suggestion + "?"
		}
		warnings = append(warnings, text)
	}

	slices.Sort(warnings)
	return warnings
}
