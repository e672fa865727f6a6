package nfdump

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// file is a file of nfcapd, with the flows that it received from one moment until before another one.
type file struct {
	path     string
	from, to time.Time
	first    bool // nfcapd started somewhere within it
}

// fileName is how nfcapd names its files: after the minute, or the second, in which it began them.
var fileName = regexp.MustCompile(`^nfcapd\.(\d{12}(?:\d{2})?)$`)

// usual is how long nfcapd writes one file unless it is told otherwise.
const usual = 5 * time.Minute

// margin is how far the neighbours of a period's files are sought, which tell how long those are.
const margin = 2 * time.Hour

// list returns the files of a period and their neighbours, oldest first. A directory may hold hundreds of thousands, so it is only walked
// if trying nfcapd's usual names finds too few.
func list(dir string, zone *time.Location, from, to time.Time) (out []file, err error) {
	p := prober{dir: dir, zone: zone}
	from = from.Truncate(time.Minute)
	for t := from.Add(-time.Minute); from.Sub(t) <= margin && len(out) < 2; t = t.Add(-time.Minute) {
		out = append(out, p.find(t)...)
	}
	for t := from; t.Sub(to) <= margin; t = t.Add(time.Minute) {
		found := p.find(t)
		if out = append(out, found...); !t.Before(to) && (len(found) > 0 || t.After(time.Now())) {
			break
		}
	}
	if len(out) < 2 {
		if out, err = walk(dir, zone); err != nil {
			return nil, err
		}
	}
	setEnds(out)
	return out, checkZone(out)
}

// prober looks up files by name.
type prober struct {
	dir  string
	zone *time.Location
	hour string
	dirs []string // that may have the files of hour
}

// find returns the file that begins at a minute, if there is one, in any of the layouts of nfcapd -S.
func (p *prober) find(t time.Time) []file {
	const layout = "200601021504"
	t = t.In(p.zone)
	stamp := t.Format(layout)
	if same, err := time.ParseInLocation(layout, stamp, p.zone); err != nil || !same.Equal(t) {
		return nil // the hour that repeats when daylight saving time ends has one set of files
	}
	if hour := stamp[:len(stamp)-2]; hour != p.hour {
		p.hour, p.dirs = hour, []string{p.dir}
		weekday := (int(t.Weekday()) + 6) % 7 // Monday is 0
		week := fmt.Sprintf("%d/%02d/%d", t.Year(), (t.YearDay()+6-weekday)/7, weekday+1)
		for _, day := range []string{t.Format("2006/01/02"), week, t.Format("2006/002"), t.Format(time.DateOnly)} {
			if _, err := os.Stat(filepath.Join(p.dir, day)); err == nil {
				p.dirs = append(p.dirs, filepath.Join(p.dir, day), filepath.Join(p.dir, day, t.Format("15")))
			}
		}
	}
	for _, dir := range p.dirs {
		name := filepath.Join(dir, "nfcapd."+stamp)
		if info, err := os.Stat(name); err == nil && !info.IsDir() {
			return []file{{path: name, from: t}}
		}
	}
	return nil
}

// walk finds all files in a directory and below.
func walk(dir string, zone *time.Location) ([]file, error) {
	var out []file
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		found := fileName.FindStringSubmatch(path.Base(name))
		if found == nil || d.IsDir() {
			return nil
		}
		from, err := time.ParseInLocation("20060102150405"[:len(found[1])], found[1], zone)
		if err != nil {
			return nil
		}
		out = append(out, file{path: filepath.Join(dir, filepath.FromSlash(name)), from: from})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the flows in %q: %w", dir, err)
	}
	return out, nil
}

// setEnds sorts files, and derives the length of each from its neighbours.
func setEnds(out []file) {
	slices.SortFunc(out, func(a, b file) int { return a.from.Compare(b.from) })
	for i := range out {
		length := time.Duration(0)
		for _, other := range []int{i - 1, i + 1} { // after a pause of nfcapd the way to the other neighbour is longer
			if other < 0 || other >= len(out) {
				continue
			}
			if gap := out[other].from.Sub(out[i].from).Abs(); length == 0 || gap < length {
				length = gap
			}
		}
		if length == 0 {
			length = usual
		}
		out[i].to, out[i].first = out[i].from.Add(length), i == 0 || out[i-1].to.Before(out[i].from)
	}
}

// checkZone reports that files are named in another time zone, as far as that can be seen: nothing is written before it begins.
func checkZone(files []file) error {
	if len(files) == 0 {
		return nil
	}
	last := files[len(files)-1]
	info, err := os.Stat(last.path)
	if err != nil {
		return fmt.Errorf("cannot read the flows: %w", err)
	}
	if info.ModTime().Before(last.from.Add(-time.Minute)) {
		return fmt.Errorf("%q is named after %s, but was written at %s: write the time zone of nfcapd as time_zone", last.path,
			last.from.Format(time.RFC3339), info.ModTime().In(last.from.Location()).Format(time.RFC3339))
	}
	return nil
}

// run is a file to read, and which share of its flows belongs to which step of the answer.
type run struct {
	dir string
	file
	shares []share
}

type share struct {
	step time.Time // zero: the answer has no times
	part float64
}

// plan says what is to be read for a question, and up to when there are flows.
func plan(q flow.SumQuery, dirs map[string][]file) (runs []run, until time.Time) {
	until = reach(dirs)
	if until.After(q.To) {
		until = q.To
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		for _, f := range dirs[dir] {
			shares := f.shares(q, until)
			if len(shares) == 0 {
				continue
			}
			runs = append(runs, run{dir: dir, file: f, shares: shares})
		}
	}
	return runs, until
}

// reach is up to when all directories have flows, but for those of routers that have not reported for longer.
func reach(dirs map[string][]file) time.Time {
	var newest, all time.Time
	for _, files := range dirs {
		if n := len(files); n > 0 && files[n-1].to.After(newest) {
			newest = files[n-1].to
		}
	}
	for _, files := range dirs {
		n := len(files)
		if n == 0 || newest.Sub(files[n-1].to) > files[n-1].to.Sub(files[n-1].from) {
			continue
		}
		if all.IsZero() || files[n-1].to.Before(all) {
			all = files[n-1].to
		}
	}
	return all
}

// shares says which part of a file's flows counts, in which step. It is for flows without a usable time of receipt, which count
// as spread evenly over the file's period.
func (f file) shares(q flow.SumQuery, until time.Time) []share {
	var out []share
	from, to := latest(f.from, q.From), earliest(f.to, until)
	for from.Before(to) {
		end, step := to, time.Time{}
		if slices.Contains(q.By, flow.Time) {
			step = from.UTC().Truncate(q.Step)
			end = earliest(to, step.Add(q.Step))
		}
		out = append(out, share{step: step, part: float64(end.Sub(from)) / float64(f.to.Sub(f.from))})
		from = end
	}
	return out
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
