package cli

import (
	"errors"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/txsvc/txsvc/internal/server"
)

func TestLogOfAWatchedCommand(t *testing.T) {
	for name, tc := range map[string]struct {
		args []string
		env  string
		want string
	}{
		"plain":       {want: "txsvc: warning: failed to read (again in 2s): first second[2J\n"},
		"flag":        {args: []string{"--log-format", "json"}, want: `"msg":"failed to read"`},
		"environment": {env: "text", want: `msg="failed to read"`},
		"all in JSON": {args: []string{"--json"}, want: `"msg":"failed to read"`},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.env != "" {
				t.Setenv("TXSVC_LOG_FORMAT", tc.env)
			}
			var flags struct {
				JSON bool `name:"json"`
				server.Logging
			}
			command, err := kong.Must(&flags).Parse(tc.args)
			if err != nil {
				t.Fatal(err)
			}

			var got strings.Builder
			log := output{json: flags.JSON, hasLogFormat: hasLogFormat(command)}.logger(flags.Logging, &got)
			log.Debug("hidden")
			log.Warn("failed to read", "error", errors.New("first\nsecond\x1b[2J"), "again_in", "2s")

			if !strings.Contains(got.String(), tc.want) || strings.Count(got.String(), "\n") != 1 {
				t.Errorf("got %q, want one line with %q", got.String(), tc.want)
			}
		})
	}
}
