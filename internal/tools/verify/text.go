package verify

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// meanings describes each class of violations for people.
var meanings = map[string]string{
	Lost:               "the transaction committed, but its message is not visible",
	Doubled:            "a consumer sees the message more than once",
	Ghost:              "a message is visible, but its transaction did not commit",
	HalfDone:           "the business table and txsvc's table disagree about whether the transaction committed",
	WrongQueue:         "the message is not in the queue that the answer and the row name",
	WrongContent:       "the message (or the row) is not what was sent",
	Inversion:          "messages of one shard key are not in the order of their commits",
	Unsent:             "a row or message has an id of this run that verify never sent",
	FalseCommitted:     "an answer said committed, but the database has no committed row",
	FalseDiffers:       "an answer and the row say different things",
	FalseRejected:      "an answer said rejected, but the transaction committed",
	FalseNotKept:       "an answer said rejected, but the rejection is not stored",
	FalseNothing:       "every answer said that nothing was changed, but the transaction committed",
	FalseDelivered:     "an answer said delivered, but no message is visible",
	FalseContradiction: "two answers about one id differ",
	FalseTwice:         "two requests with one id both committed, according to their answers",
	FalseGone:          "GET did not find a transaction that an earlier answer called committed",
	FalseOther:         "a different request reused an id, and was accepted",
	FalseMismatch:      "a request got idempotency_mismatch, although no other request had its id",
	FalseUnknown:       "an answer said unknown, and the outcome is still unknown",
	FalseNotRejected:   "a request that breaks a constraint was committed",
	FalseMalformed:     "an answer does not match the API's specification",
}

// WriteText writes the report for people.
func (r *Report) WriteText(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "\nrun %s, seed %d: %s transactions in %s s, %s/s; rows read from the %s\n\n%s\n\n",
		r.Run, r.Seed, formatCount(r.Posted), fmt.Sprint(r.Load.Seconds), formatCount(uint64(r.Load.PerSecond)),
		describeRowSource(r.Rows), r.headline())
	if r.Load.Stopped != "" {
		fmt.Fprintf(&b, "The load ended after %s transactions, because the service refuses the requests: %s\n\n",
			formatCount(r.Posted), r.Load.Stopped)
	}

	r.writeCounts(&b)
	r.writeFindings(&b)
	writeList(&b, "could not be proved", r.Unproven)
	r.writeKinds(&b)
	r.writeAnswers(&b)
	writeList(&b, "notes", r.Notes)

	if r.Journal != "" {
		fmt.Fprintf(&b, "\njournal: %s (txsvc verify --check-only --journal %s checks it again)\n",
			r.Journal, r.Journal)
	}

	_, err := io.WriteString(w, b.String())
	return err
}

func describeRowSource(rows string) string {
	if rows == "get" {
		return "service (GET)"
	}
	return rows
}

func (r *Report) headline() string {
	switch r.Verdict {
	case Proved:
		return "PROVED: nothing is lost, doubled or misplaced, and every answer was true."
	case Violated:
		return "VIOLATED: " + strings.Join(r.violated(), ", ") + "."
	default:
		return "NOT PROVED: nothing wrong was found, but not everything could be checked; see below."
	}
}

func (r *Report) violated() (list []string) {
	for _, c := range r.counts() {
		if c.isViolation && c.n > 0 {
			list = append(list, formatCount(c.n)+" "+c.name)
		}
	}
	return list
}

type count struct {
	name        string
	n           uint64
	isViolation bool
	explanation string
}

func (r *Report) counts() []count {
	doubled := "extra copies; the service's metrics were not read"
	if r.LeftBehind > 0 {
		doubled = fmt.Sprintf("extra copies, not counting %s on brokers that were declared gone",
			formatCount(r.LeftBehind))
	} else if r.Suspected != nil {
		doubled = fmt.Sprintf("extra copies; the service reported %s as possible", formatCount(*r.Suspected))
	}

	return []count{
		{
			"posted",
			r.Posted,
			false,
			fmt.Sprintf("%s rejected, %s never committed", formatCount(r.Rejected), formatCount(r.Undecided)),
		},
		{"committed", r.Committed, false, "rows"},
		{"visible", r.Visible, false, "distinct ids in the topics"},
		{"lost", r.Lost, true, "committed, not visible"},
		{"doubled", r.Doubled, true, doubled},
		{"ghosts", r.Ghosts, true, "visible, not committed"},
		{"half done", r.HalfDone, true, r.tablesText()},
		{"wrong queue", r.WrongQueue, true, ""},
		{"wrong content", r.WrongContent, true, ""},
		{"inversions", r.Inversions, true, r.orderText()},
		{"unsent", r.Unsent, true, "ids of this run that verify never sent"},
		{"false answers", r.FalseAnswers, true, ""},
	}
}

// tablesText lists the business tables that were compared.
func (r *Report) tablesText() string {
	var tables []string
	for _, k := range r.Kinds {
		if k.Table != "" {
			tables = append(tables, k.Table)
		}
	}

	if len(tables) == 0 {
		return "not checked: needs --table and --database-url"
	}
	return "txsvc's table disagrees with " + strings.Join(tables, " or ")
}

// orderText lists the kinds whose order was checked, and the inversions of the
// others.
func (r *Report) orderText() string {
	var ordered []string
	others := uint64(0)
	for _, k := range r.Kinds {
		if k.Ordered {
			ordered = append(ordered, k.Name)
		} else {
			others += k.Inversions
		}
	}

	if len(ordered) == 0 {
		return fmt.Sprintf("no kind is ordered; unordered kinds had %s, which is allowed", formatCount(others))
	}
	return "in " + strings.Join(ordered, ", ") +
		fmt.Sprintf("; unordered kinds had %s, which is allowed", formatCount(others))
}

func (r *Report) writeCounts(b *strings.Builder) {
	w := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
	for _, c := range r.counts() {
		mark := " "
		if c.isViolation && c.n > 0 {
			mark = "!"
		}
		fmt.Fprintf(w, "%s %s\t%11s\t%s\n", mark, c.name, formatCount(c.n), c.explanation)
	}

	_ = w.Flush() // a Builder cannot fail
}

// maxHistoriesPerClass is how many histories of each class the text has. The JSON
// report has more.
const maxHistoriesPerClass = 3

func (r *Report) writeFindings(b *strings.Builder) {
	shown := make(map[string]int)
	for _, f := range r.Findings {
		if shown[f.Class] == 0 {
			fmt.Fprintf(b, "\n%s: %s\n", f.Class, meanings[f.Class])
		}
		fmt.Fprintf(b, "  %s  %s\n", f.ID, f.Detail)

		shown[f.Class]++
		if shown[f.Class] > maxHistoriesPerClass {
			continue
		}
		for _, line := range f.History {
			fmt.Fprintf(b, "      %s\n", line)
		}
	}
}

func writeList(b *strings.Builder, title string, list []string) {
	if len(list) == 0 {
		return
	}

	fmt.Fprintf(b, "\n%s:\n", title)
	for _, text := range list {
		fmt.Fprintf(b, "  - %s\n", strings.ReplaceAll(text, "\n", "\n    "))
	}
}

func (r *Report) writeKinds(b *strings.Builder) {
	b.WriteByte('\n')

	w := tabwriter.NewWriter(b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "kind\tposted\tcommitted\trejected\tvisible\tviolations\tp50 ms\tp95 ms\tp99 ms\tmax ms\t")
	for _, k := range r.Kinds {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%.1f\t%.1f\t%.1f\t%.1f\t\n",
			k.Name, formatCount(k.Posted), formatCount(k.Committed), formatCount(k.Rejected),
			formatCount(k.Visible), formatCount(k.Violations), k.P50, k.P95, k.P99, k.Max)
	}

	_ = w.Flush()
}

func (r *Report) writeAnswers(b *strings.Builder) {
	titles := []string{"answers", "  to different requests that reused an id", "  to GET"}
	for i, purpose := range purposeKeys {
		var list []string
		for class, n := range r.Answers[purpose] {
			list = append(list, class+" "+formatCount(n))
		}
		if len(list) == 0 {
			continue
		}

		slices.Sort(list)
		fmt.Fprintf(b, "\n%s: %s", titles[i], strings.Join(list, ", "))
	}

	b.WriteByte('\n')
	if r.Load.CPUCores > 0 {
		fmt.Fprintf(b, "verify itself used %.2f cores\n", r.Load.CPUCores)
	}
}

// formatCount writes a number with commas between thousands.
func formatCount(n uint64) string {
	digits := strconv.FormatUint(n, 10)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}
