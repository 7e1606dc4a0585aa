package faults

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"text/tabwriter"
	"time"
)

// Counts has the numbers for one round, or for all rounds together.
type Counts struct {
	Posted    int `json:"posted"` // transactions; each is repeated until its answer is final
	Committed int `json:"committed"`
	Visible   int `json:"visible"` // messages that consumers see
	Unknown   int `json:"unknown"` // transactions that were answered "unknown" at some time
	Lost      int `json:"lost"`
	Doubled   int `json:"doubled"`
	// Extra copies on a retired broker, which the service has announced as possible.
	LeftBehind int `json:"left_behind"`
	SentAgain  int `json:"sent_again"` // extra copies that the service behind the proxy has announced
	// Repaired messages behind later ones of a key that has moved to another broker.
	RepairedLate int `json:"repaired_late"`
	Ghost        int `json:"ghost"`
	WrongQueue   int `json:"wrong_queue"`
	Inversions   int `json:"inversions"`
	FalseAnswers int `json:"false_answers"`
	Other        int `json:"other"` // violations of other classes

	// These fields count scheduled messages. A message that is visible after its
	// cancellation is a ghost.
	Scheduled        int `json:"scheduled"`
	Cancelled        int `json:"cancelled"`
	CancelledTooLate int `json:"cancelled_too_late"`
	Early            int `json:"early"`
}

func (c *Counts) add(o Counts) {
	c.Posted += o.Posted
	c.Committed += o.Committed
	c.Visible += o.Visible
	c.Unknown += o.Unknown
	c.Lost += o.Lost
	c.Doubled += o.Doubled
	c.LeftBehind += o.LeftBehind
	c.SentAgain += o.SentAgain
	c.RepairedLate += o.RepairedLate
	c.Ghost += o.Ghost
	c.WrongQueue += o.WrongQueue
	c.Inversions += o.Inversions
	c.FalseAnswers += o.FalseAnswers
	c.Other += o.Other

	c.Scheduled += o.Scheduled
	c.Cancelled += o.Cancelled
	c.CancelledTooLate += o.CancelledTooLate
	c.Early += o.Early
}

// String returns the counts for logs.
func (c Counts) String() string {
	return fmt.Sprintf("posted %d committed %d visible %d unknown %d "+
		"lost %d doubled %d ghost %d wrong_queue %d inversions %d false_answers %d other %d "+
		"scheduled %d cancelled %d cancelled_too_late %d early %d",
		c.Posted, c.Committed, c.Visible, c.Unknown,
		c.Lost, c.Doubled, c.Ghost, c.WrongQueue, c.Inversions, c.FalseAnswers, c.Other,
		c.Scheduled, c.Cancelled, c.CancelledTooLate, c.Early)
}

// Happened is a fault that was injected.
type Happened struct {
	Round  int           `json:"round"`
	Fault  string        `json:"fault"`
	Detail string        `json:"detail"`
	Proof  string        `json:"proof,omitempty"`  // an observed effect of the fault; empty if there was none
	Repeat bool          `json:"repeat,omitempty"` // the injection before had no proof, or left a cell empty
	Began  time.Time     `json:"began"`
	Took   time.Duration `json:"took_ns"`
	Posted int           `json:"posted"` // transactions that began during the fault
	// Messages that were under way during the fault, for each way that it can touch.
	Ways map[Way]int `json:"ways"`
}

// Row sums up one fault for the table that [Result.Print] writes. Faults
// overlap, and each check covers a whole round, so Rounds adds up all rounds
// with this fault. Posted counts only the transactions that began during the
// fault.
type Row struct {
	Fault    string        `json:"fault"`
	Count    int           `json:"count"`    // planned injections
	Repeats  int           `json:"repeats"`  // further injections
	Provable bool          `json:"provable"` // the suite can see this fault strike
	Proved   int           `json:"proved"`
	Ways     map[Way]int   `json:"ways"` // the fault's line in the table of faults against ways
	Took     time.Duration `json:"took_ns"`
	Posted   int           `json:"posted"`
	Rounds   Counts        `json:"of_its_rounds"`
	rounds   map[int]bool
}

// Result is the result of a run.
type Result struct {
	Seed      uint64             `json:"seed"`
	Command   string             `json:"command"`
	Began     time.Time          `json:"began"`
	Took      time.Duration      `json:"took_ns"`
	Dir       string             `json:"dir"`
	Rounds    int                `json:"rounds"`
	LeftOut   []string           `json:"left_out"` // faults that are not possible on this machine
	Rows      []*Row             `json:"faults"`
	Total     Counts             `json:"total"`
	Sweep     Sweep              `json:"sweep"`
	Ways      map[Way]*WayResult `json:"ways"`
	Ceilings  Ceilings           `json:"ceilings"`
	Consumers []Consumed         `json:"consumers"`
	// BehindProxy has the counts of groupManaged.
	BehindProxy []ConsumedWay `json:"behind_proxy"`
	// Erased counts the messages that cuts took from the groups' topics, without
	// those of the other producer.
	Erased      int          `json:"erased"`
	Deployments []Deployment `json:"deployments"`
	Findings    []string     `json:"findings"`
	Happened    []Happened   `json:"happened"`

	mu sync.Mutex
}

func (r *Result) initRows(names []string) {
	for _, name := range names {
		f, _ := faultNamed(name)
		r.Rows = append(r.Rows, &Row{
			Fault:    name,
			Provable: f.proves,
			Ways:     make(map[Way]int),
			rounds:   make(map[int]bool),
		})
	}

	r.Ways = make(map[Way]*WayResult)
	for _, way := range ways {
		r.Ways[way] = new(WayResult)
	}
}

func (r *Result) row(name string) *Row {
	return r.Rows[slices.IndexFunc(r.Rows, func(row *Row) bool { return row.Fault == name })]
}

func (r *Result) addFinding(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
}

// addInjection records an injection. It reports whether the fault now has its
// proof, and has met all ways that it can touch.
func (r *Result) addInjection(h Happened) (shown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.Happened = append(r.Happened, h)
	row := r.row(h.Fault)

	if h.Repeat {
		row.Repeats++
	} else {
		row.Count++
	}
	if h.Proof != "" {
		row.Proved++
	}

	row.Took += h.Took
	row.Posted += h.Posted
	for way, n := range h.Ways {
		row.Ways[way] += n
	}

	hasProof := row.Proved > 0 || !row.Provable
	return hasProof && !row.lacksProvedCuts() && len(unreached(row.Ways)) == 0
}

// lacksProvedCuts reports whether the fault cuts a log, and has done so less often
// than planned. A cut counts only with its whole proof.
func (row *Row) lacksProvedCuts() bool {
	f, _ := faultNamed(row.Fault)
	return f.cuts && row.Proved < row.Count
}

func (r *Result) add(number int, round []plannedEvent, v *verdict) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.Rounds++
	r.Total.add(v.counts)
	for way, n := range v.found {
		r.Ways[way].RoundFindings += n
	}

	for _, e := range round {
		if row := r.row(e.fault); !row.rounds[number] {
			row.rounds[number] = true
			row.Rounds.add(v.counts)
		}
	}

	for _, finding := range v.findings {
		r.Findings = append(r.Findings, fmt.Sprintf("round %d: %s", number, finding))
	}
}

// Print writes the result as two tables with one line for each fault: the
// counts of its rounds, and the ways that it has met.
func (r *Result) Print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "fault\tinjected\tproved\tseconds\tposted during\tcommitted\tvisible\t"+
		"lost\tdoubled\tghost\twrong queue\tinversions\tfalse answers\tother\t")
	line := func(name string, count int, proved string, took time.Duration, posted int, c Counts) {
		fmt.Fprintf(t, "%s\t%d\t%s\t%.0f\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t\n",
			name, count, proved, took.Seconds(), posted,
			c.Committed, c.Visible, c.Lost, c.Doubled, c.Ghost, c.WrongQueue, c.Inversions,
			c.FalseAnswers, c.Other)
	}

	all := 0
	proved := 0
	for _, row := range r.Rows {
		shown := "-"
		if row.Provable {
			shown = strconv.Itoa(row.Proved)
		}
		line(row.Fault, row.Count+row.Repeats, shown, row.Took, row.Posted, row.Rounds)
		all += row.Count + row.Repeats
		proved += row.Proved
	}
	line("all", all, strconv.Itoa(proved), r.Took, r.Total.Posted, r.Total)
	if err := t.Flush(); err != nil {
		return err
	}

	fmt.Fprintln(w)
	if err := r.printWays(w); err != nil {
		return err
	}

	fmt.Fprintf(w, "\nseed %d, %d rounds, %s, %.0f transactions/s; "+
		"answered unknown meanwhile: %d; named copies on brokers that were declared gone: %d\n",
		r.Seed, r.Rounds, r.Took.Round(time.Second), float64(r.Total.Posted)/max(r.Took.Seconds(), 1),
		r.Total.Unknown, r.Total.LeftBehind)

	r.printConsumers(w)
	for _, e := range r.exceptions() {
		fmt.Fprintf(w, "excused: %s\n", e)
	}
	for _, reason := range r.LeftOut {
		fmt.Fprintf(w, "left out: %s\n", reason)
	}

	for i, finding := range r.Findings {
		if i == 20 {
			fmt.Fprintf(w, "and %d findings more\n", len(r.Findings)-i)
			break
		}
		fmt.Fprintf(w, "FOUND %s\n", finding)
	}
	if len(r.Findings) > 0 {
		fmt.Fprintf(w, "logs, journals and the broken world: %s\nagain: %s (with -only N: round N alone)\n",
			r.Dir, r.Command)
	}
	return nil
}
