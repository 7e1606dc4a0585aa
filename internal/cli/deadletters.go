package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

type deadLettersCommand struct {
	List   deadLettersList   `cmd:"" help:"List the messages that consumer groups have given up, oldest first."`
	Replay deadLettersReplay `cmd:"" help:"Hand open dead letters to their consumer group again, and to no other."`
}

// deadLetterFlags narrow a list or a replay. A flag that is absent is nil.
type deadLetterFlags struct {
	Topic       *string `placeholder:"TOPIC" help:"Only those of this topic."`
	Transaction *string `placeholder:"ID" help:"Only that of this transaction."`
	MessageID   *string `name:"message-id" placeholder:"ID" help:"Only that with this message id."`
	Since       *string `placeholder:"DURATION_OR_TIME" help:"Only those given up since this time, e.g. 1h or 2030-01-31T12:00:00Z."`
	Until       *string `placeholder:"DURATION_OR_TIME" help:"Only those given up until this time."`
}

// fields returns the flags that are set, by their names in the API.
func (f *deadLetterFlags) fields(group string) (map[string]string, error) {
	fields := make(map[string]string)
	if group != "" {
		fields["group"] = group
	}

	now := time.Now()
	times := make(map[string]time.Time)
	for name, value := range map[string]*string{
		"topic": f.Topic, "transaction": f.Transaction, "message_id": f.MessageID, "since": f.Since, "until": f.Until,
	} {
		flag := "--" + strings.ReplaceAll(name, "_", "-")
		switch {
		case value == nil:
		case *value == "": // an unset variable of the shell must not select all
			return nil, errors.New(flag + " is empty: give it a value, or leave it out")
		case name == "since" || name == "until":
			at, err := parseTime(flag, *value, now)
			if err != nil {
				return nil, err
			}
			times[name] = at
			fields[name] = at.UTC().Format(time.RFC3339Nano)
		default:
			fields[name] = *value
		}
	}

	if f.Until != nil && times["until"].Before(times["since"]) {
		return nil, errors.New("--until is before --since")
	}
	return fields, nil
}

// explainEmpty says that the flags may be why nothing was found. That is no error,
// because a repeated replay finds nothing either.
func (f *deadLetterFlags) explainEmpty(out output) {
	if *f != (deadLetterFlags{}) {
		out.notify("no dead letter matches the flags; list without them to compare topics, ids and times")
	}
}

type deadLettersList struct {
	Group string `help:"Only those of this consumer group."`
	deadLetterFlags
	State   string `default:"open" enum:"open,replayed,all" help:"open, replayed or all."`
	Payload bool   `help:"Show the bodies, which needs the scope read:payload."`
	Limit   int    `short:"n" default:"50" help:"How many at most; 0: all."`
	remote
}

// Run lists dead letters, page by page. It fails if the service cannot see all of them.
func (c *deadLettersList) Run(ctx context.Context, out output) error {
	if c.Limit < 0 {
		return errors.New("--limit must be at least 0")
	}
	fields, err := c.fields(c.Group)
	if err != nil {
		return err
	}
	if err := c.fillFromDev(out); err != nil {
		return err
	}

	query := url.Values{"state": {c.State}, "payload": {strconv.FormatBool(c.Payload)}}
	for name, value := range fields {
		query.Set(name, value)
	}

	shown, gap := 0, ""
	for {
		size := maxPageSize
		if c.Limit > 0 {
			size = min(c.Limit-shown, maxPageSize)
		}
		query.Set("limit", strconv.Itoa(size))

		page, err := c.readDeadLetters(ctx, query)
		if err != nil {
			return err
		}
		for _, item := range page.Items {
			if err := printDeadLetter(out, item, shown == 0); err != nil {
				return err
			}
			shown++
		}

		gap = cmp.Or(gap, page.Detail)
		if page.Next == "" {
			break
		}
		if shown == c.Limit {
			out.notify("there are more dead letters; --limit 0 lists all")
			break
		}
		query.Set("cursor", page.Next)
	}

	if gap != "" {
		return errors.New("txsvc cannot see all dead letters: " + gap)
	}
	if shown == 0 && !out.json {
		fmt.Fprintln(out.stdout, "no "+strings.TrimPrefix(c.State+" ", "all ")+"dead letters")
		c.explainEmpty(out)
	}
	return nil
}

type deadLetterPage struct {
	Items  []json.RawMessage
	Next   string `json:"next_cursor"`
	Detail string
}

func (r *remote) readDeadLetters(ctx context.Context, query url.Values) (page deadLetterPage, err error) {
	body, err := r.call(ctx, http.MethodGet, "/v1/dead-letters/messages?"+query.Encode(), http.Header{})
	if err != nil {
		return page, err
	}
	if err := json.Unmarshal(body, &page); err != nil {
		return page, fmt.Errorf("reading the answer: %w", err)
	}

	return page, nil
}

const deadLetterFormat = "%-27s  %-8s  %-20s  %-16s  %5s  %-32s  %-20s  %s\n"

func printDeadLetter(out output, item []byte, isFirst bool) error {
	if out.json {
		return writeRawJSON(out.stdout, item)
	}

	var l struct {
		Group, Topic, Transaction string
		Keys                      []string
		Tries                     int
		Payload                   json.RawMessage
		Base64                    string `json:"payload_base64"`
		MessageID                 string `json:"message_id"`
		DeadAt                    string `json:"dead_at"`
		ReplayedAt                string `json:"replayed_at"`
	}
	if err := json.Unmarshal(item, &l); err != nil {
		return fmt.Errorf("reading the answer: %w", err)
	}

	state := "open"
	if l.ReplayedAt != "" {
		state = "replayed"
	}

	if isFirst {
		fmt.Fprintf(out.stdout, deadLetterFormat,
			"GIVEN UP", "STATE", "GROUP", "TOPIC", "TRIES", "MESSAGE ID", "TRANSACTION", "KEYS")
	}
	_, err := fmt.Fprintf(out.stdout, deadLetterFormat, printable(l.DeadAt), state, printable(l.Group),
		printable(l.Topic), strconv.Itoa(l.Tries), printable(l.MessageID), printable(cmp.Or(l.Transaction, "-")),
		printable(cmp.Or(strings.Join(l.Keys, " "), "-")))

	switch {
	case l.Base64 != "":
		fmt.Fprintf(out.stdout, "  payload_base64: %s\n", printable(l.Base64))
	case l.Payload != nil:
		fmt.Fprintf(out.stdout, "  payload: %s\n", printable(string(l.Payload)))
	}

	return err
}

type deadLettersReplay struct {
	Group  string `required:"" help:"The consumer group."`
	Reason string `help:"Why, for the audit record. Only a dry run needs none."`
	deadLetterFlags
	DryRun bool `help:"Only count, and change nothing."`
	Again  bool `help:"Also those that were replayed before."`
	remote
}

// replayed is the schema Replayed of openapi.yaml.
type replayed struct {
	Selected, Replayed, Failed, Repeats int64
	Detail                              string
}

// Run replays dead letters. It fails if any of them stays open, or cannot be seen.
func (c *deadLettersReplay) Run(ctx context.Context, out output) error {
	body, err := c.request()
	if err != nil {
		return err
	}
	if err := c.fillFromDev(out); err != nil {
		return err
	}

	header := http.Header{"Content-Type": {"application/json"}}
	answer, err := c.open(ctx, http.MethodPost, "/v1/dead-letters/replays", header, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer answer.Close()

	status := out.progress()
	defer status.done()

	for lines := bufio.NewScanner(answer); lines.Scan(); {
		var line struct {
			Progress, Result *replayed
			Error            *struct{ Code, Detail string }
		}
		if json.Unmarshal(lines.Bytes(), &line) != nil {
			break
		}
		if out.json {
			if err := writeRawJSON(out.stdout, lines.Bytes()); err != nil {
				return err
			}
		}

		switch {
		case line.Error != nil:
			return fmt.Errorf("%s: %s", line.Error.Code, line.Error.Detail)
		case line.Result != nil:
			status.done()
			return c.report(out, line.Result)
		case line.Progress != nil && status.terminal:
			status.show("%d of %d dead letters", line.Progress.Replayed, line.Progress.Selected)
		case line.Progress != nil && !out.json:
			out.notify(fmt.Sprintf("%d of %d dead letters", line.Progress.Replayed, line.Progress.Selected))
		}
	}

	return errors.New("the service's answer was cut off, so repeat the command")
}

func (c *deadLettersReplay) request() ([]byte, error) {
	fields, err := c.fields(c.Group)
	if err != nil {
		return nil, err
	}

	if c.Reason == "" && !c.DryRun {
		return nil, errors.New("give --reason, for the audit record")
	}

	request := map[string]any{"reason": cmp.Or(c.Reason, "dry run"), "dry_run": c.DryRun, "again": c.Again}
	for name, value := range fields {
		request[name] = value
	}

	return json.Marshal(request)
}

func (c *deadLettersReplay) report(out output, r *replayed) error {
	verb, reads := "replayed", "reads"
	if c.DryRun {
		verb, reads = "would replay", "would read"
	}

	if !out.json && (r.Selected > 0 || r.Detail == "") {
		fmt.Fprintf(out.stdout, "%s %d of %d dead letters for %s\n", verb, r.Replayed, r.Selected, printable(c.Group))
		if others := r.Selected - r.Replayed - r.Failed; others > 0 {
			fmt.Fprintf(out.stdout, "another replay has taken %d\n", others)
		}
		if r.Repeats > 0 {
			fmt.Fprintf(out.stdout, "the group is ordered, so it %s %d later messages again, which the inbox skips\n",
				reads, r.Repeats)
		}
	}

	switch {
	case r.Failed > 0:
		return fmt.Errorf("%d dead letters stay open: %s", r.Failed, r.Detail)
	case r.Detail != "":
		return errors.New("txsvc cannot see all dead letters: " + r.Detail)
	case r.Selected == 0:
		c.explainEmpty(out)
	}

	return nil
}
