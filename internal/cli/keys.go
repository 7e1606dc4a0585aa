package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/auth/keyfile"
	"github.com/txsvc/txsvc/internal/postgres/apikeys"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type keysCommand struct {
	New    keysNew    `cmd:"" help:"Create a key and print it. The key cannot be shown again."`
	List   keysList   `cmd:"" help:"List the keys."`
	Revoke keysRevoke `cmd:"" help:"Revoke the keys with a given name."`
}

// keyStore has the flags that say where keys are stored.
type keyStore struct {
	File       string `env:"TXSVC_API_KEYS_FILE" placeholder:"FILE" help:"The key file. keys new creates it if it is missing."`
	InDatabase bool   `name:"database" env:"TXSVC_API_KEYS_DATABASE" help:"Use the keys in the database instead of a file."`
	server.Database
}

func (s keyStore) validate() error {
	switch {
	case s.InDatabase:
		return s.Database.Check()
	case s.File == "":
		return errors.New("name the key file with --file or TXSVC_API_KEYS_FILE, or use --database")
	default:
		return nil
	}
}

func (s keyStore) String() string {
	if s.InDatabase {
		return "the database"
	}
	return s.File
}

func (s keyStore) list(ctx context.Context) (keys []access.Key, err error) {
	if !s.InDatabase {
		return keyfile.List(s.File)
	}

	err = s.withTable(ctx, func(table *apikeys.Table) error {
		keys, err = table.List(ctx)
		return err
	})

	return keys, err
}

func (s keyStore) change(ctx context.Context, change func([]access.Key) ([]access.Key, error)) error {
	if !s.InDatabase {
		return keyfile.Change(s.File, change)
	}

	return s.withTable(ctx, func(table *apikeys.Table) error { return table.Change(ctx, change) })
}

func (s keyStore) withTable(ctx context.Context, do func(*apikeys.Table) error) error {
	log := slog.New(slog.DiscardHandler)
	db, err := server.OpenDatabase(ctx, s.DatabaseURL, txn.DefaultTiming(), log)
	if err != nil {
		return err
	}
	defer db.Close()

	return do(apikeys.New(db, log))
}

type keysNew struct {
	keyStore
	Name     string   `required:"" help:"Name of the key, for logs and audit records."`
	Scope    []string `help:"A scope of the key: submit, read, read:payload, send or operate. Repeatable."`
	Kind     []string `help:"A kind that the key may use; default: all. Repeatable. To restrict messages without a transaction (scope send), use --topic."`
	Topic    []string `help:"A topic that the key may use; default: all. Repeatable."`
	Tenant   string   `help:"Tenant that owns the key's transactions. Each tenant has its own ids."`
	Expires  string   `placeholder:"TIME" help:"How long the key is valid, e.g. 90d or 12h; default: until it is revoked, or with --rotate as long as the old key."`
	InFlight *int     `name:"max-in-flight" placeholder:"N" help:"Maximum concurrent requests; default: TXSVC_MAX_IN_FLIGHT_PER_KEY; 0: no limit."`
	Rate     string   `placeholder:"RATE" help:"Maximum request rate, e.g. 100/s or 100/s,burst=200; default: TXSVC_RATE_PER_KEY; 0: no limit."`
	Rotate   bool     `help:"Create a second key with the same name, rights, limits and lifetime. Both are valid until keys revoke --old."`
}

// Run creates an API key, stores its hash, and prints the key.
func (c *keysNew) Run(ctx context.Context, out output) error {
	if err := c.validate(); err != nil {
		return err
	}

	k, err := c.key(time.Now())
	if err != nil {
		return err
	}
	text := access.NewKey()
	k.Hash = access.HashOf(text)

	err = c.change(ctx, func(keys []access.Key) (changed []access.Key, err error) {
		changed, k, err = access.Add(keys, k, c.Rotate, k.Created)
		return changed, err
	})
	if err != nil {
		return err
	}

	if err := printNewKey(out, text, k); err != nil {
		return fmt.Errorf("the key %s was created but could not be printed, so revoke it: %w", k.Name, err)
	}

	note := fmt.Sprintf("the key %s (%s) is in %s; it is shown only here", k.Name, joinWords(k.Scopes), c.keyStore)
	if !k.Expires.IsZero() {
		note += ". It expires at " + k.Expires.UTC().Format(time.RFC3339)
	}
	if c.InDatabase {
		note += ". The service accepts it only with TXSVC_API_KEYS_DATABASE=1"
	}
	if slices.Contains(k.Scopes, access.ScopeSend) && len(k.Kinds) > 0 && len(k.Topics) == 0 {
		note += ". It may send messages without a transaction to every topic, because --kind does not apply to " +
			"them; use --topic to restrict them"
	}
	out.notify(note)

	return nil
}

func printNewKey(out output, text string, k access.Key) error {
	if out.json {
		return writeJSON(out.stdout, map[string]any{
			"key":     text,
			"name":    k.Name,
			"scopes":  k.Scopes,
			"expires": expiryJSON(k),
		})
	}

	_, err := fmt.Fprintln(out.stdout, text)
	return err
}

// expiryJSON is null for a key that does not expire.
func expiryJSON(k access.Key) *time.Time {
	if k.Expires.IsZero() {
		return nil
	}
	return &k.Expires
}

// key returns the key that the flags describe.
func (c *keysNew) key(now time.Time) (access.Key, error) {
	k := access.Key{
		Principal: access.Principal{Name: c.Name, Tenant: c.Tenant, Kinds: c.Kind, Topics: c.Topic},
		Created:   now.UTC().Truncate(time.Second),
	}
	for _, scope := range c.Scope {
		k.Scopes = append(k.Scopes, access.Scope(scope))
	}

	if c.InDatabase && (c.InFlight != nil || c.Rate != "") {
		return k, errors.New("--max-in-flight and --rate work only for keys in a file; " +
			"keys in the database use TXSVC_MAX_IN_FLIGHT_PER_KEY and TXSVC_RATE_PER_KEY")
	}
	if c.InFlight != nil {
		if *c.InFlight < 0 {
			return k, errors.New("--max-in-flight must be at least 0")
		}
		k.MaxInFlight = c.InFlight
	}

	if c.Rate != "" {
		rate, err := access.ParseRate(c.Rate)
		if err != nil {
			return k, fmt.Errorf("--rate: %q %w", c.Rate, err)
		}
		k.Rate = &rate
	}

	if c.Expires != "" {
		validity, err := parseValidity(c.Expires)
		if err != nil {
			return k, err
		}
		k.Expires = k.Created.Add(validity)
	}

	if c.Rotate {
		if len(c.Scope)+len(c.Kind)+len(c.Topic)+len(c.Tenant)+len(c.Rate) > 0 || c.InFlight != nil {
			return k, errors.New("--rotate copies the rights of the existing key: omit --scope, --kind, --topic, " +
				"--tenant, --max-in-flight and --rate")
		}
		return k, nil
	}

	if problem, ok := errors.AsType[*access.Problem](k.Check()); ok {
		return k, fmt.Errorf("--%s %s", strings.TrimSuffix(problem.Field, "s"), problem.Message)
	}
	return k, nil
}

const maxValidity = 100 * 365 * 24 * time.Hour

// parseValidity reads a time like 90d, 2w or 12h.
func parseValidity(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	for unit, length := range map[string]time.Duration{"d": 24 * time.Hour, "w": 7 * 24 * time.Hour} {
		if digits, found := strings.CutSuffix(text, unit); found {
			var n int
			n, err = strconv.Atoi(digits)
			d = time.Duration(min(max(n, 0), 100_000)) * length
		}
	}

	if err != nil {
		return 0, fmt.Errorf("--expires: %q is not a time like 90d, 2w or 12h", text)
	}
	if d < time.Minute || d > maxValidity {
		return 0, errors.New("--expires must be from 1m to 36500d")
	}

	return d, nil
}

type keysList struct{ keyStore }

// keyJSON is a key as txsvc keys list --json prints it. Hash is only a prefix,
// long enough to tell keys apart.
type keyJSON struct {
	Name    string         `json:"name"`
	Hash    string         `json:"hash_prefix"`
	Scopes  []access.Scope `json:"scopes"`
	Kinds   []string       `json:"kinds"`
	Topics  []string       `json:"topics"`
	Tenant  string         `json:"tenant,omitempty"`
	Created time.Time      `json:"created,omitzero"`
	Expires time.Time      `json:"expires,omitzero"`
	Expired bool           `json:"expired"`

	MaxInFlight *int   `json:"max_in_flight,omitempty"`
	Rate        string `json:"rate,omitempty"`
}

// Run lists the keys.
func (c *keysList) Run(ctx context.Context, out output) error {
	if err := c.validate(); err != nil {
		return err
	}

	keys, err := c.list(ctx)
	if err != nil {
		return err
	}

	list := make([]keyJSON, 0, len(keys))
	for _, k := range keys {
		item := keyJSON{
			Name:        k.Name,
			Hash:        k.Hash.String()[:8],
			Scopes:      k.Scopes,
			Kinds:       k.Kinds,
			Topics:      k.Topics,
			Tenant:      k.Tenant,
			Created:     k.Created,
			Expires:     k.Expires,
			Expired:     !k.Valid(time.Now()),
			MaxInFlight: k.MaxInFlight,
		}
		if k.Rate != nil {
			item.Rate = k.Rate.String()
		}
		list = append(list, item)
	}

	if out.json {
		encoder := json.NewEncoder(out.stdout)
		encoder.SetIndent("", "  ")
		return encoder.Encode(list)
	}

	w := tabwriter.NewWriter(out.stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NAME\tHASH\tSCOPES\tKINDS\tTOPICS\tTENANT\tLIMITS\tCREATED\tEXPIRES")
	for _, k := range list {
		expires := "never"
		if !k.Expires.IsZero() {
			expires = k.Expires.Format(time.RFC3339)
		}
		if k.Expired {
			expires += " (expired)"
		}

		fmt.Fprintf(w, "%s\t%s…\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			k.Name, k.Hash, joinWords(k.Scopes), cmp.Or(joinWords(k.Kinds), "all"), cmp.Or(joinWords(k.Topics), "all"),
			cmp.Or(k.Tenant, "-"), k.limits(), k.Created.Format(time.RFC3339), expires)
	}

	return w.Flush()
}

// limits describes the key's own limits.
func (k *keyJSON) limits() string {
	var limits []string
	if k.MaxInFlight != nil {
		limits = append(limits, fmt.Sprintf("%d in flight", *k.MaxInFlight))
	}
	if k.Rate != "" {
		limits = append(limits, k.Rate)
	}

	return cmp.Or(strings.Join(limits, ", "), "-")
}

func joinWords[T ~string](list []T) string {
	texts := make([]string, len(list))
	for i, word := range list {
		texts[i] = string(word)
	}
	return strings.Join(texts, ",")
}

type keysRevoke struct {
	keyStore
	Name string `arg:"" help:"Name of the keys."`
	Old  bool   `help:"Keep the newest key and revoke the older ones, to finish a rotation."`
}

// Run revokes keys.
func (c *keysRevoke) Run(ctx context.Context, out output) error {
	if err := c.validate(); err != nil {
		return err
	}

	removed := 0
	err := c.change(ctx, func(keys []access.Key) ([]access.Key, error) {
		rest, err := access.Revoke(keys, c.Name, c.Old)
		removed = len(keys) - len(rest)
		return rest, err
	})
	if err != nil {
		return err
	}

	if out.json {
		return writeJSON(out.stdout, map[string]any{"name": c.Name, "removed": removed})
	}
	out.notify(fmt.Sprintf("%d key(s) named %s removed from %s", removed, c.Name, c.keyStore))
	return nil
}
