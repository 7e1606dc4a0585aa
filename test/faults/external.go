package faults

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/test/harness/rig"
)

// A separate process, the participant, makes the transactions of external
// kinds. It runs beside the load through all rounds, and its database is a
// file. At the end, the file says which messages must be visible.

const (
	externalTopic   = "faults-external"
	externalSecret  = "FAULTS_SECRET=whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	partParticipant = "participant"
)

var participantFaults = []fault{
	{
		name:  "participant-kill",
		about: "SIGKILL of the service that decides about external transactions, and its restart",
		draw:  participantKill,
	},
	{name: "participant-pause", about: "SIGSTOP and SIGCONT of it, 1 to 15 s", draw: participantPause},
	{
		name:   "die-prepared",
		about:  "SIGKILL with external transactions prepared, before the answers",
		proves: true,
		draw:   dieAt("prepared"),
	},
	{name: "die-deciding", about: "SIGKILL before the statement that decides", proves: true, draw: dieAt("deciding")},
	{name: "die-decided", about: "SIGKILL after it, before END_TRANSACTION", proves: true, draw: dieAt("decided")},
}

func participantKill(r *rand.Rand) event {
	down := between(r, 0, 4*time.Second)

	return event{
		detail: fmt.Sprintf("down for %s", down), reserves: []string{partParticipant}, length: down + time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			w.tallies[External].awaitUnderWay(ctx)
			w.participant.kill()
			hold(ctx, down)
			return "", w.participant.start()
		},
	}
}

func participantPause(r *rand.Rand) event {
	stopped := between(r, time.Second, 15*time.Second)

	return event{
		detail: stopped.String(), reserves: []string{partParticipant}, length: stopped,
		run: func(ctx context.Context, w *world) (string, error) {
			w.tallies[External].awaitUnderWay(ctx)
			w.participant.signal(syscall.SIGSTOP)
			hold(ctx, stopped)
			w.participant.signal(syscall.SIGCONT)
			return "", nil
		},
	}
}

// externalKinds returns the configuration of the external kinds.
func (p *participant) externalKinds() string {
	var b strings.Builder
	for _, k := range [][2]string{
		{"external", ""},
		{"external.outbox", "    delivery: outbox\n"},
		{"external.ordered", "    ordered: true\n"},
	} {
		fmt.Fprintf(&b, "  %s:\n    topic: %s\n%s    local:\n"+
			"      external: {check_url: 'http://%s/', secret: {env: FAULTS_SECRET}, "+
			"check_after: 2s, check_every: 2s, expires_after: 12h}\n",
			k[0], externalTopic, k[1], p.listen)
	}
	return b.String()
}

// participant is the process of the participant. Only one goroutine at a time
// may use it.
type participant struct {
	binary, listen, file, log string
	urls                      []string
	rate                      float64      // transactions per second
	marks                     *tally       // takes its output
	process                   *rig.Process // nil before the first start
}

func (w *world) newParticipant(ctx context.Context, rate float64) (*participant, error) {
	p := &participant{
		rate:   rate,
		marks:  w.tallies[External],
		binary: filepath.Join(w.dir, "participant"),
		file:   filepath.Join(w.dir, "participant.db"),
		log:    filepath.Join(w.dir, "participant.log"),
	}

	const command = "github.com/txsvc/txsvc/test/faults/participant"
	err := rig.Build(ctx, "", p.binary, command)
	if err != nil {
		return nil, err
	}

	p.listen, err = rig.FreeAddress()
	return p, err
}

func (p *participant) start() (err error) {
	p.process, err = rig.Launch(rig.Program{
		Args: []string{p.binary},
		Env: []string{
			"PARTICIPANT_LISTEN=" + p.listen,
			"PARTICIPANT_FILE=" + p.file,
			fmt.Sprint("PARTICIPANT_RATE=", p.rate),
			"PARTICIPANT_URLS=" + strings.Join(p.urls, ","),
		},
		Log:    p.log,
		Stdout: p.marks,
	})
	return err
}

func (p *participant) signal(s syscall.Signal) {
	if p.process != nil {
		p.process.Signal(s)
	}
}

func (p *participant) kill() {
	if p.process != nil {
		p.process.Kill()
		p.marks.endAll()
	}
}

// decisions reads the participant's file. It returns the decisions by id, and
// the service's wrong answers that the participant noted.
func (p *participant) decisions() (decided map[string]string, found []string, err error) {
	file, err := os.Open(p.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()

	decided = make(map[string]string)
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		switch what, id, ok := strings.Cut(lines.Text(), " "); {
		case strings.HasPrefix(lines.Text(), "found: "):
			found = append(found, "participant: "+lines.Text())
		case ok:
			decided[id] = what
		}
	}

	return decided, found, lines.Err()
}
