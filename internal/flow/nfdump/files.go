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

// flowFile describes one nfcapd file, which holds the flows received in [from, to).
type flowFile struct {
	path     string
	from, to time.Time
	// afterStartup is true if no file directly precedes this one, so nfcapd may have started at any
	// time within its period.
	afterStartup bool
}

// fileNamePattern matches the names of nfcapd's files, which contain the file's start time to the
// minute or second.
var fileNamePattern = regexp.MustCompile(`^nfcapd\.(\d{12}(?:\d{2})?)$`)

// defaultRotation is nfcapd's default rotation interval.
const defaultRotation = 5 * time.Minute

// neighbourSearchRange is how far before and after a period listFiles looks for adjacent files,
// which reveal the rotation interval.
const neighbourSearchRange = 2 * time.Hour

// listFiles returns the files of a period and their neighbours, oldest first. A directory may hold
// hundreds of thousands of files, so it first probes nfcapd's standard file names. If that finds
// fewer than two files, it walks the directory and returns all files.
func listFiles(dir string, zone *time.Location, from, to time.Time) (out []flowFile, err error) {
	p := fileFinder{dir: dir, zone: zone}
	from = from.Truncate(time.Minute)
	for t := from.Add(-time.Minute); from.Sub(t) <= neighbourSearchRange && len(out) < 2; t = t.Add(-time.Minute) {
		out = append(out, p.findByStartTime(t)...)
	}
	for t := from; t.Sub(to) <= neighbourSearchRange; t = t.Add(time.Minute) {
		found := p.findByStartTime(t)
		out = append(out, found...)
		if !t.Before(to) && (len(found) > 0 || t.After(time.Now())) {
			break
		}
	}
	if len(out) < 2 {
		if out, err = walkFiles(dir, zone); err != nil {
			return nil, err
		}
	}
	sortAndSetEnds(out)
	return out, checkTimeZone(out)
}

// fileFinder looks up nfcapd files by their expected names, without listing directories.
type fileFinder struct {
	dir  string
	zone *time.Location
	hour string
	dirs []string // candidate directories for that hour
}

// findByStartTime returns the file that starts at minute t, if it exists in any of the directory
// layouts of nfcapd -S.
func (p *fileFinder) findByStartTime(t time.Time) []flowFile {
	const layout = "200601021504"
	t = t.In(p.zone)
	stamp := t.Format(layout)
	if same, err := time.ParseInLocation(layout, stamp, p.zone); err != nil || !same.Equal(t) {
		// The hour that repeats at the end of daylight saving time has only one set of files.
		return nil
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
			return []flowFile{{path: name, from: t}}
		}
	}
	return nil
}

// walkFiles returns all nfcapd files in dir and its subdirectories.
func walkFiles(dir string, zone *time.Location) ([]flowFile, error) {
	var out []flowFile
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		found := fileNamePattern.FindStringSubmatch(path.Base(name))
		if found == nil || d.IsDir() {
			return nil
		}
		from, err := time.ParseInLocation("20060102150405"[:len(found[1])], found[1], zone)
		if err != nil {
			return nil
		}
		out = append(out, flowFile{path: filepath.Join(dir, filepath.FromSlash(name)), from: from})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the flows in %q: %w", dir, err)
	}
	return out, nil
}

// sortAndSetEnds sorts the files by start time, and derives the end time of each from the distance
// to its neighbours.
func sortAndSetEnds(out []flowFile) {
	slices.SortFunc(out, func(a, b flowFile) int { return a.from.Compare(b.from) })
	for i := range out {
		length := time.Duration(0)
		// Use the nearer neighbour, because a pause of nfcapd increases the distance to the other
		// one.
		for _, other := range []int{i - 1, i + 1} {
			if other < 0 || other >= len(out) {
				continue
			}
			if gap := out[other].from.Sub(out[i].from).Abs(); length == 0 || gap < length {
				length = gap
			}
		}
		if length == 0 {
			length = defaultRotation
		}
		out[i].to, out[i].afterStartup = out[i].from.Add(length), i == 0 || out[i-1].to.Before(out[i].from)
	}
}

// checkTimeZone returns an error if the newest file was modified before the start time in its name.
// That indicates that nfcapd names its files in a different time zone.
func checkTimeZone(files []flowFile) error {
	if len(files) == 0 {
		return nil
	}
	last := files[len(files)-1]
	info, err := os.Stat(last.path)
	if err != nil {
		return fmt.Errorf("cannot read the flows: %w", err)
	}
	if info.ModTime().Before(last.from.Add(-time.Minute)) {
		return fmt.Errorf("the name of %q implies the time %s, but the file was written at %s: set time_zone to nfcapd's time zone", last.path,
			last.from.Format(time.RFC3339), info.ModTime().In(last.from.Location()).Format(time.RFC3339))
	}
	return nil
}

// plannedRead describes a file that a query must read, and the share of its flows that belongs to
// each time step of the result.
type plannedRead struct {
	dir string
	flowFile
	shares []stepShare
}

// stepShare is the fraction of a file's period that falls into one time step of a query.
type stepShare struct {
	step     time.Time // zero unless grouped by time
	fraction float64
}

// planReads returns the files to read for q, and the time up to which they cover the queried
// period.
func planReads(q flow.SumQuery, dirs map[string][]flowFile) (runs []plannedRead, until time.Time) {
	until = commonEndTime(dirs)
	if until.After(q.To) {
		until = q.To
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		for _, f := range dirs[dir] {
			shares := f.stepShares(q, until)
			if len(shares) == 0 {
				continue
			}
			runs = append(runs, plannedRead{dir: dir, flowFile: f, shares: shares})
		}
	}
	return runs, until
}

// commonEndTime returns the time up to which all directories have flows. It ignores directories
// that lag behind the newest by more than one file, since their routers have stopped reporting.
func commonEndTime(dirs map[string][]flowFile) time.Time {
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

// stepShares returns the fraction of the file's period that falls into each time step of the query.
// It ignores the time after the argument until. The fractions apply to flows without a usable time
// of receipt, which are assumed to be spread evenly over the file's period.
func (f flowFile) stepShares(q flow.SumQuery, until time.Time) []stepShare {
	var out []stepShare
	from, to := latest(f.from, q.From), earliest(f.to, until)
	for from.Before(to) {
		end, step := to, time.Time{}
		if slices.Contains(q.By, flow.Time) {
			step = from.UTC().Truncate(q.Step)
			end = earliest(to, step.Add(q.Step))
		}
		out = append(out, stepShare{step: step, fraction: float64(end.Sub(from)) / float64(f.to.Sub(f.from))})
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
