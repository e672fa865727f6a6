package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/kafka"
)

const (
	// longestPause is how much of a gap in the flows is played second by second. The rest is skipped.
	longestPause = 10 * time.Minute
	// maxLateness is how far behind the clock a record may be and still count, as in a collector that reads Kafka.
	maxLateness = kafka.MaxLag
	// maxNotes bounds the notes of a result.
	maxNotes = 1000
)

// ErrNoFlows says that the input has no flow in the period.
var ErrNoFlows = errors.New("the input has no flows to replay")

// Options says what to replay.
type Options struct {
	Config
	Since, Until time.Time // zero: no bound
	// Progress is called for every simulated second. It may be nil.
	Progress func(result *Result, done float64)
}

// Result is what a replay found.
type Result struct {
	From       time.Time `json:"from"`
	To         time.Time `json:"to"`
	Flows      uint64    `json:"flows"`
	Duplicates uint64    `json:"duplicates"` // flows that others account for
	Attacks    []*Attack `json:"attacks"`
	Harmless   []*Attack `json:"harmless,omitempty"` // surges that may be legitimate, and are small for the line
	Notes      []string  `json:"notes"`              // what was left out, and what detection could not see
	Paging
	// Probes is false: recordings have no answers to probes.
	Probes bool `json:"probes"`

	// Detector has the baselines at the end.
	Detector *detect.Detector `json:"-"`
}

// Note adds to the notes.
func (r *Result) Note(format string, args ...any) {
	switch {
	case len(r.Notes) < maxNotes:
		r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
	case len(r.Notes) == maxNotes:
		r.Notes = append(r.Notes, "further notes were left out")
	}
}

// player feeds a pipeline, and keeps its clock.
type player struct {
	Options
	result   *Result
	input    *merger
	pipeline *Pipeline
	list     attackList
	nextTick time.Time

	late, bad int
	firstBad  error
	unchecked string // why the harm check first failed
}

// Run replays the sources into the result. When ctx ends, the result has what was found until then.
func Run(ctx context.Context, options Options, sources []Source, result *Result) error {
	p := &player{Options: options, result: result, input: newMerger(sources)}
	defer p.input.close()
	err := p.play(ctx)
	if p.nextTick.IsZero() {
		return cmp.Or(err, ErrNoFlows)
	}
	if err == nil {
		err = p.tick(ctx)
	}
	p.noteGaps()
	if err == nil && result.Flows == 0 {
		return ErrNoFlows
	}
	return err
}

func (p *player) play(ctx context.Context) error {
	for {
		e := p.input.next(ctx, p.result.Note)
		switch {
		case e == nil:
			return ctx.Err()
		case e.At.Before(p.Since):
			if err := p.prime(e); err != nil {
				return err
			}
			continue
		case !p.Until.IsZero() && !e.At.Before(p.Until):
			return nil
		}
		if err := p.advance(ctx, e.At); err != nil {
			return err
		}
		p.take(e)
	}
}

// advance plays the seconds up to a time.
func (p *player) advance(ctx context.Context, to time.Time) error {
	if p.nextTick.IsZero() {
		return p.begin(to.UTC())
	}
	if pause := to.Sub(p.result.To); pause > longestPause {
		p.result.Note("there are no flows for %s after %s", pause.Round(time.Second), p.result.To.Format(time.RFC3339))
	}
	for !to.Before(p.nextTick) {
		if p.nextTick.Sub(p.result.To) > longestPause {
			p.nextTick = to.UTC().Truncate(time.Second)
		}
		if err := p.tick(ctx); err != nil {
			return err
		}
	}
	return nil
}

// open makes the pipeline, unless there is one.
func (p *player) open(start time.Time) (err error) {
	if p.pipeline == nil {
		cfg := p.Config
		cfg.Judged = p.list.judged
		cfg.Measure = true
		cfg.Recorded = true
		p.pipeline, err = NewPipeline(cfg, start, slog.New(&noteHandler{note: p.result.Note, seen: map[string]bool{}}))
	}
	return err
}

// prime reads the templates and sampling rates in a datagram from before the period.
func (p *player) prime(e *Event) error {
	if e.Datagram == nil {
		return nil
	}
	if err := p.open(p.Since.UTC()); err != nil {
		return err
	}
	// Damage outside the period is not worth a note.
	_, _ = p.pipeline.Decoder.Read(decode.Input{From: e.From, At: e.At, Data: e.Datagram, Stale: true, SenderIsExporter: e.SenderIsExporter})
	return nil
}

func (p *player) begin(start time.Time) error {
	if err := p.open(start); err != nil {
		return err
	}
	p.list = attackList{attacks: []*Attack{}}
	p.nextTick = start.Truncate(time.Second).Add(time.Second)
	p.result.Paging = Paging{Pages: []*Page{}, firing: map[string]*Page{}}
	p.result.From = start
	p.result.To = start
	p.result.Detector = p.pipeline.Detector
	return nil
}

func (p *player) tick(ctx context.Context) error {
	if err := errors.Join(ctx.Err(), p.pipeline.Step(ctx, p.nextTick)); err != nil {
		return err
	}
	p.nextTick = p.nextTick.Add(time.Second)
	p.result.Flows = p.pipeline.Flows
	p.result.Duplicates = p.pipeline.Duplicates
	p.list.follow(p.pipeline)
	p.result.follow(p.pipeline)
	p.unchecked = cmp.Or(p.unchecked, p.pipeline.Incidents.Unchecked())
	p.result.Harmless = p.list.harmless
	p.result.Attacks = p.list.attacks
	if p.Progress != nil {
		p.Progress(p.result, p.input.done())
	}
	return nil
}

func (p *player) take(e *Event) {
	if e.At.After(p.result.To) {
		p.result.To = e.At.UTC()
	}
	now := p.result.To
	if now.Sub(e.At) > maxLateness {
		p.late++
		return
	}
	err := p.pipeline.read(e, now)
	if err == nil {
		return
	}
	p.bad++
	if p.firstBad == nil {
		p.firstBad = fmt.Errorf("from %s at %s: %w", e.From.Addr(), now.Format(time.RFC3339), err)
	}
}
