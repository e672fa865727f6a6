package desk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/desk/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// How often a live page is made anew: at once when something changed, but not more often than settle; else as the time passes. A page that
// takes long is made less often, so that it takes at most a part of a processor while everything changes.
const (
	look   = 100 * time.Millisecond
	settle = 500 * time.Millisecond
	beat   = 5 * time.Second
	part   = 20
	// slowReader is how long a browser may take nothing before it is cut off.
	slowReader = 30 * time.Second
)

// live makes each page that is open once for all who see the same, and sends them the regions that changed.
type live struct {
	mu    sync.Mutex // guards what is below
	shows map[string]*show
	open  int
	of    map[string]int // how many of them are whose
	over  bool
}

func newLive() *live { return &live{shows: make(map[string]*show), of: make(map[string]int)} }

// show is one page as one kind of user sees it.
type show struct {
	key     string
	viewers []*signin.User // one for each browser; none: it ends. Guarded by live.mu
	end     context.CancelFunc

	mu      sync.Mutex // guards what is below
	regions []region
	version int
	changed chan struct{} // closed when version grows
}

// region is a part of a page that is replaced as one.
type region struct {
	data    []byte // HTML with "data: " after each line break; shared by all browsers, never changed
	version int
}

func newRegion(html string) region {
	return region{data: []byte(strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ").Replace(html))}
}

// regionNames are the templates that are sent when they change, and how htmx puts them in place: the pulse anew, so that the clock
// of its warning starts again; the others by what differs, so that focus, open panels and typed text stay.
func regionNames() [][2]string {
	return [][2]string{{"pulse", "innerHTML"}, {"tabs", "outerMorph"}, {"band", "outerMorph"}, {"main", "outerMorph"}}
}

// serveLive answers with the events of one page: GET /live?page=PATH.
func (d *Desk) serveLive(w http.ResponseWriter, r *http.Request) {
	u, ok := d.user(r)
	if !ok {
		http.Error(w, "Sign in again.", http.StatusUnauthorized)
		return
	}
	to, err := url.ParseRequestURI(r.URL.Query().Get("page"))
	if err != nil || to.Host != "" {
		http.Error(w, "There is no such page.", http.StatusNotFound)
		return
	}
	asked := (&http.Request{Method: http.MethodGet, URL: to, Header: http.Header{}, Host: r.Host}).WithContext(r.Context())
	_, pattern := d.mux.Handler(asked)
	p := d.pages[pattern]
	if p == nil || p.still {
		http.Error(w, "This page has no live updates.", http.StatusNotFound)
		return
	}
	setPathValues(asked, p.path)
	key := string(u.Role) + "/" + string(u.CustomerID())
	// What a token sees ends with it, and must not end for others. Nobody approves what they asked for themselves.
	if p.personal || u.Token != "" || (&API{User: u}).May(pb.ApprovalService_Approve_FullMethodName) {
		key = u.String()
	}
	if !p.byQuery { // all who see the page share it
		to.RawQuery = ""
	}
	s, ok := d.watch(key+" "+to.RequestURI(), p, &u, asked)
	if !ok {
		http.Error(w, "Too many pages are open on this node.", http.StatusServiceUnavailable)
		return
	}
	defer d.unwatch(s, &u)
	d.send(w, r, s, u)
}

// setPathValues does what a mux does for the requests that it serves.
func setPathValues(r *http.Request, pattern string) {
	path := strings.Split(r.URL.EscapedPath(), "/")
	for i, part := range strings.Split(pattern, "/") {
		name, ok := strings.CutPrefix(part, "{")
		if !ok || i >= len(path) {
			continue
		}
		if value, err := url.PathUnescape(path[i]); err == nil {
			r.SetPathValue(strings.TrimSuffix(name, "}"), value)
		}
	}
}

// watch joins the page's show, or begins it.
func (d *Desk) watch(key string, p *page, u *signin.User, r *http.Request) (*show, bool) {
	l := d.live
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over || l.open >= maxLive || l.of[u.String()] >= maxLive/2 {
		return nil, false
	}
	l.open++
	l.of[u.String()]++
	s := l.shows[key]
	if s == nil {
		ctx, end := context.WithCancel(context.Background())
		s = &show{key: key, end: end, changed: make(chan struct{})}
		l.shows[key] = s
		go d.play(ctx, s, p, r)
	}
	s.viewers = append(s.viewers, u)
	return s, true
}

func (d *Desk) unwatch(s *show, u *signin.User) {
	l := d.live
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
	if l.of[u.String()]--; l.of[u.String()] == 0 {
		delete(l.of, u.String())
	}
	s.viewers = slices.DeleteFunc(s.viewers, func(other *signin.User) bool { return other == u })
	if len(s.viewers) == 0 {
		s.end()
		delete(l.shows, s.key)
	}
}

func (l *live) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	for _, s := range l.shows {
		s.end()
	}
}

// play makes the page again and again until nobody watches it.
func (d *Desk) play(ctx context.Context, s *show, p *page, r *http.Request) {
	var made time.Time
	var took time.Duration
	var seen uint64
	for {
		changes, since := d.deps.Changes(), time.Since(made)
		// What takes long may do so because another node does not answer: the page must go on all the same.
		minInterval := max(settle, min(part*took, beat))
		if since >= beat || changes != seen && since >= minInterval {
			made = time.Now()
			seen = changes
			d.make(ctx, s, p, r)
			took = time.Since(made)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(look - time.Duration(time.Now().UnixNano())%look): // all pages wake together: waking costs more than checking
		}
	}
}

// make makes the regions once. When that fails nothing is sent, and the page says after a while that it is old.
func (d *Desk) make(ctx context.Context, s *show, p *page, r *http.Request) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	f, err := d.renderShared(ctx, s, p, r)
	if err != nil {
		d.deps.Logger.Debug("live page failed", "path", r.URL.Path, "error", err)
		return
	}
	var title bytes.Buffer
	if err := p.template.ExecuteTemplate(&title, "title", f); err != nil {
		d.deps.Logger.Error("cannot make page", "page", p.file, "region", "title", "error", err)
		return
	}
	all := []region{newRegion("<title>" + title.String() + " – tidegate</title>")}
	for _, name := range regionNames() {
		var b bytes.Buffer
		if err := p.template.ExecuteTemplate(&b, name[0], f); err != nil {
			d.deps.Logger.Error("cannot make page", "page", p.file, "region", name[0], "error", err)
			return
		}
		all = append(all, newRegion(fmt.Sprintf(`<hx-partial hx-target="#%s" hx-swap="%s">%s</hx-partial>`, name[0], name[1], b.String())))
	}
	s.put(all)
}

// renderShared makes the page as the first of its viewers who still has access: one may have been revoked.
func (d *Desk) renderShared(ctx context.Context, s *show, p *page, r *http.Request) (*frame, error) {
	d.live.mu.Lock()
	viewers := slices.Clone(s.viewers)
	d.live.mu.Unlock()
	err := errors.New("nobody watches the page")
	for _, u := range viewers {
		var f *frame
		f, err = d.render(ctx, p, *u, r.Clone(ctx))
		refused := slices.Contains([]codes.Code{codes.Unauthenticated, codes.PermissionDenied, codes.Unavailable}, status.Code(err))
		if !refused {
			return f, err
		}
	}
	return nil, err
}

// put takes the regions that differ.
func (s *show) put(all []region) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	for i := range all {
		all[i].version = s.version
		if i < len(s.regions) && bytes.Equal(s.regions[i].data, all[i].data) {
			all[i].version = s.regions[i].version
		}
	}
	s.regions = all
	close(s.changed)
	s.changed = make(chan struct{})
}

// since returns what changed after a version, the version now, and a channel that is closed at the next.
func (s *show) since(version int) (data [][]byte, now int, next <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.regions {
		if r.version > version {
			data = append(data, r.data)
		}
	}
	return data, s.version, s.changed
}

// send writes events until the browser is gone, the session ends or the node stops. A browser that reads slowly gets only the newest.
func (d *Desk) send(w http.ResponseWriter, r *http.Request, s *show, u signin.User) {
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("X-Accel-Buffering", "no") // a proxy that gathers events would make the page look dead
	drain, ok := r.Context().Value(drainKey{}).(context.Context)
	if !ok {
		drain = context.Background()
	}
	rc := http.NewResponseController(w)
	for version := 0; ; {
		data, now, next := s.since(version)
		if len(data) > 0 {
			_ = rc.SetWriteDeadline(time.Now().Add(slowReader)) // what cannot set it is no connection
			if err := writeEvent(w, data); err != nil || rc.Flush() != nil {
				return
			}
		}
		version = now
		select {
		case <-next:
		case <-drain.Done():
			return
		case <-r.Context().Done():
			return
		}
		if now, ok := d.deps.SignIn.User(r); !ok || now.String() != u.String() {
			return
		}
	}
}

// writeEvent writes regions as one event.
func writeEvent(w http.ResponseWriter, data [][]byte) error {
	for _, b := range slices.Concat([][]byte{[]byte("data: ")}, data, [][]byte{[]byte("\n\n")}) {
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	return nil
}
