package server

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// Participants has the setting that limits which hosts a check_url may reach.
type Participants struct {
	CheckURLAllow []string `name:"check-url-allow" env:"TXSVC_CHECK_URL_ALLOW" placeholder:"HOST" help:"Private hosts, addresses and address ranges that check_url may reach, even without TLS; comma-separated."`
}

func (p Participants) allowList() (participant.Allow, error) {
	allowList, err := participant.ParseAllow(p.CheckURLAllow)
	if err != nil {
		return allowList, fmt.Errorf("TXSVC_CHECK_URL_ALLOW: %w", err)
	}
	return allowList, nil
}

// Endpoints returns the participant of each external kind, by kind. It reports
// missing secrets separately, because check-config may run on a machine that
// does not have them.
func (p Participants) Endpoints(
	file *config.File,
) (endpoints map[string]participant.Endpoint, missing []config.Problem, err error) {
	allowList, err := p.allowList()
	if err != nil {
		return nil, nil, err
	}

	endpoints = make(map[string]participant.Endpoint)
	var problems []config.Problem
	for _, name := range slices.Sorted(maps.Keys(file.Kinds)) {
		external := file.Kinds[name].Local.External
		if external == nil || external.CheckURL == "" {
			continue
		}

		u, err := allowList.CheckURL(external.CheckURL)
		if err != nil {
			problems = append(problems, problemAt(external.URLPlace, err.Error()))
			continue
		}

		text, why := readSecret(file, external)
		if why != "" {
			missing = append(missing, problemAt(external.Place, why))
			continue
		}

		secrets, err := participant.ParseSecrets(text)
		if err != nil {
			problems = append(problems, problemAt(external.Place, err.Error()))
		}

		kind := file.Kinds[name].Kind
		kind.Local = txn.LocalExternal
		endpoints[name] = participant.Endpoint{
			URL: u, Secrets: secrets, MaxPayload: kind.LateBodyBytes(), MaxResult: kind.ResultBytes(),
		}
	}

	return endpoints, missing, file.Errors(problems)
}

// RequireEndpoints is like Endpoints, for a service that is about to start: a
// missing secret is an error.
func (p Participants) RequireEndpoints(file *config.File) (map[string]participant.Endpoint, error) {
	endpoints, missing, err := p.Endpoints(file)
	return endpoints, errors.Join(err, file.Errors(missing))
}

func problemAt(place config.Place, message string) config.Problem {
	return config.Problem{Line: place.Line, Column: place.Column, Path: place.Path, Message: message}
}

// readSecret reads the secrets that sign questions to a participant. If they
// cannot be read, missing says why.
func readSecret(file *config.File, external *config.External) (text, missing string) {
	if external.SecretEnv != "" {
		if text = os.Getenv(external.SecretEnv); text == "" {
			return "", "the environment variable " + external.SecretEnv + " is not set"
		}
		return text, ""
	}

	path := external.SecretFile
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(file.Name), path)
	}

	content, err := plaintext.ReadFile(path)
	if err != nil {
		return "", fmt.Sprintf("cannot be read: %v", err)
	}

	return string(content), ""
}
