package mail

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed templates
var ownTemplates embed.FS

const (
	extension = ".tmpl"
	// DefaultLanguage is that of customers whose document names none, if the node's file does not either.
	DefaultLanguage = "en"
	// maxListed and maxTargets bound what a mail lists; maxName is how much of a customer's name it repeats, in characters.
	maxListed, maxTargets, maxName = 20, 10, 80
	// maxTemplate bounds a template, in octets.
	maxTemplate = 256 << 10
)

// Mail is what templates are given. It names nobody but the customer.
type Mail struct {
	Customer   string   // name
	Attacks    []Attack // at most 20, the oldest first
	More       int      // attacks beyond those
	Over       bool     // we act on none of them any more
	AttackOver bool     // and all of them are over, as far as detectors know
	CutOff     bool     // addresses of the customer receive nothing
	Active     bool     // some of them are active; then the next two describe only those
	Attacked   bool     // some of them answer an attack
	Own        bool     // the customer requested all of them
	FalseAlarm bool     // all of them were false alarms
	// Status is that of the incident: needs_you, protected, checking, watching or over; empty: there is no attack.
	Status string
	// QuietSince is when the attack stopped; empty: it goes on, or flow samples do not tell.
	QuietSince string
}

// Attack is one mitigation, which need not answer an attack. Times are in the time zone of the config file.
type Attack struct {
	ID      string   // of the mitigation, such as M17
	Targets []string // at most 10
	More    int      // targets beyond those
	Vector  string   // such as "dns amplification"; empty: not known
	Began   string
	Ended   string // empty: we still act on it
	End     string // why, as code: attack-over, expired, withdrawn, superseded, nothing-left
	Why     string // the same in English words
	Action  string // rate, discard, redirect, mark or rtbh
	Rules   string // what the rules do, such as "rate 60Mbps"
	CutOff  bool   // the targets receive nothing
	// Provider is who discards for us, such as "transit-a"; empty: we do it ourselves.
	Provider string
	Matches  []string // which packets, such as "proto udp sport 53"; at most 10; none: all
	Manual   bool     // a person requested it, without naming an attack
	Own      bool     // that person is the customer's
	Paused   bool     // it is not over, but has no rule at present
	Expires  string   // empty: it lasts while the attack does
	// FalseAlarm says that it was withdrawn because the traffic was legitimate.
	FalseAlarm bool
}

// Text is a mail's subject, without a line end, and its body.
type Text struct{ Subject, Body string }

// Texts are the templates: of mail about mitigations, about the use of links, and about attacked links.
type Texts struct{ attacks, links, linkAttack templates }

// templates are those for one kind of mail, by language.
type templates struct {
	all      map[string]*template.Template
	own      map[string]*template.Template // ours, for when one of the operator's fails
	language string                        // of customers who name none
}

// ReadTexts reads the operator's templates beside those of tidegate: LANGUAGE.tmpl in dir and in its folders links and
// link-attack; an empty dir has none. Each is tried with samples. language is for customers who name none.
func ReadTexts(dir, language string) (*Texts, error) {
	var t Texts
	var err error
	language = cmp.Or(language, DefaultLanguage)
	if t.attacks, err = readTemplates("templates", dir, language, samples()); err != nil {
		return nil, err
	}
	if t.attacks.all[language] == nil {
		return nil, fmt.Errorf("there is no template for the language %q: write %s, or name another language", language, filepath.Join(dir, language+extension))
	}
	folder := func(name string) string {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); dir == "" || errors.Is(err, fs.ErrNotExist) {
			return ""
		}
		return path
	}
	if t.links, err = readTemplates("templates/links", folder("links"), language, linkSamples()); err == nil {
		t.linkAttack, err = readTemplates("templates/link-attack", folder("link-attack"), language, linkAttackSamples())
	}
	return &t, err
}

// readTemplates reads the operator's templates in dir beside ours.
func readTemplates[M any](ours, dir, language string, samples []M) (templates, error) {
	t := templates{all: make(map[string]*template.Template), language: language}
	own, err := fs.Sub(ownTemplates, ours)
	if err != nil {
		return t, fmt.Errorf("cannot read templates: %w", err)
	}
	if err := addTemplates(t.all, own, "", samples); err != nil {
		return t, err
	}
	if t.own = maps.Clone(t.all); dir != "" {
		err = addTemplates(t.all, os.DirFS(dir), dir, samples)
	}
	return t, err
}

func addTemplates[M any](all map[string]*template.Template, files fs.FS, dir string, samples []M) error {
	names, err := fs.Glob(files, "*"+extension)
	if err != nil || len(names) == 0 {
		_, err = fs.ReadDir(files, ".")
		return errors.Join(fmt.Errorf("there is no template such as en%s in %q", extension, dir), err)
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		info, err := fs.Stat(files, name)
		if err == nil && info.Size() > maxTemplate {
			err = fmt.Errorf("it has %d octets, the most is %d", info.Size(), maxTemplate)
		}
		var data []byte
		if err == nil {
			data, err = fs.ReadFile(files, name)
		}
		if err != nil {
			return fmt.Errorf("cannot read template %q: %w", path, err)
		}
		text := strings.ReplaceAll(strings.TrimPrefix(string(data), "\ufeff"), "\r\n", "\n")
		one, err := template.New(name).Funcs(template.FuncMap{"list": func(l []string) string { return strings.Join(l, ", ") }}).Parse(text)
		if err != nil {
			return fmt.Errorf("cannot use template %q: %w", path, err)
		}
		for _, m := range samples {
			if _, err := write(one, m); err != nil {
				return fmt.Errorf("cannot use template %q: %w", path, err)
			}
		}
		all[strings.TrimSuffix(name, extension)] = one
	}
	return nil
}

// write fills a template in.
func write(one *template.Template, m any) (Text, error) {
	var b strings.Builder
	if err := one.Execute(&b, m); err != nil {
		return Text{}, err
	}
	first, body, _ := strings.Cut(strings.TrimLeft(b.String(), "\n"), "\n")
	subject, ok := strings.CutPrefix(first, "Subject:")
	subject = clean(subject, 200)
	body = strings.Trim(body, "\n") + "\n"
	if !ok || subject == "" || strings.TrimSpace(body) == "" {
		return Text{}, errors.New("it must begin with a line \"Subject: …\", and then have a text")
	}
	return Text{subject, body}, nil
}

// in returns the template for a customer.
func (t *templates) in(language string) *template.Template {
	for _, l := range []string{language, t.language, DefaultLanguage} {
		if one := t.all[l]; one != nil {
			return one
		}
	}
	return nil // ours has the default
}

// write writes a mail to a customer. If the operator's template fails, which its samples did not show, ours takes its place.
func (t *templates) write(language string, m any, log *slog.Logger) Text {
	one := t.in(language)
	out, err := write(one, m)
	if err == nil {
		return out
	}
	log.Error("a template for mail fails, and that of tidegate is used", "template", one.Name(), "error", err)
	ours := t.own[language]
	if ours == nil {
		ours = t.own[DefaultLanguage]
	}
	if out, err = write(ours, m); err != nil {
		log.Error("cannot write mail", "error", err)
	}
	return out
}

// letter writes a mail.
func (t *Texts) letter(s *policy.State, l *letter, zone *time.Location, log *slog.Logger) Text {
	if l.link != nil && l.link.Kind == policy.LetterAttack {
		return t.linkAttack.write(l.customer.Mail.Language, aboutLinkAttack(s, l, zone), log)
	}
	if l.link != nil {
		return t.LinkLetter(s, l.customer, l.link.Kind, log)
	}
	return t.attacks.write(l.customer.Mail.Language, about(l, zone), log)
}

// Preview returns who would get mail at a customer, and what it would say of an attack, and when that is over.
func (t *Texts) Preview(c *pb.Customer) (to []string, texts []Text, err error) {
	d := &inventory.Customer{
		ID: inventory.CustomerID(c.GetId()), Name: c.GetName(), Contacts: c.GetContacts(), Mail: inventory.Mail{To: c.GetMail().GetTo()},
	}
	for _, m := range samples()[:2] {
		m.Customer = nameOf(d)
		if len(c.GetOfficial()) > 0 {
			m.Attacks[0].Targets = c.GetOfficial()[:1]
		}
		text, err := write(t.attacks.in(c.GetMail().GetLanguage()), m)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot write mail: %w", err)
		}
		texts = append(texts, text)
	}
	return d.MailTo(), texts, nil
}

// samples are mails of each kind.
func samples() []Mail {
	a := Attack{
		ID: "M1", Targets: []string{"192.0.2.1/32"}, Vector: "dns amplification", Began: "2026-12-01 03:02 UTC", Action: "rate", Rules: "rate 60Mbps",
		Matches: []string{"proto udp sport 53", "proto udp frag any:is-fragment"},
	}
	over := a
	over.Ended = "2026-12-01 04:10 UTC"
	over.End = string(policy.EndAttackOver)
	over.Why = "the attack was over"
	out := []Mail{{Attacks: []Attack{a}}, {Attacks: []Attack{over}, Over: true, AttackOver: true}}
	for _, action := range []string{"discard", "redirect", "mark", "rtbh", "rate"} {
		withdrawn := over
		a.Action = action
		a.CutOff = action == "rtbh"
		a.Vector = ""
		a.More = 3
		withdrawn.Action = action
		withdrawn.End = string(policy.EndWithdrawn)
		withdrawn.Why = "it was withdrawn"
		out = append(out, Mail{Attacks: []Attack{a, withdrawn}, More: 2, CutOff: a.CutOff}, Mail{Attacks: []Attack{withdrawn}, Over: true})
	}
	a.Action = "rtbh"
	a.CutOff = true
	a.Provider = "transit-a"
	out = append(out, Mail{Attacks: []Attack{a}, CutOff: true})
	a.Action = "discard"
	a.CutOff = false
	a.Provider = ""
	a.Manual = true
	a.Expires = over.Ended
	own := a
	own.Own = true
	out = append(out, Mail{Attacks: []Attack{a}}, Mail{Attacks: []Attack{own}})
	for i := range out {
		out[i].Customer = "University A"
		out[i].summarise(out[i].Attacks)
	}
	return out
}

// summarise sets what the subject and the first sentence depend on.
func (m *Mail) summarise(all []Attack) {
	m.FalseAlarm = len(all) > 0 && !slices.ContainsFunc(all, func(a Attack) bool { return !a.FalseAlarm })
	active := slices.DeleteFunc(slices.Clone(all), func(a Attack) bool { return a.Ended != "" })
	if m.Active = len(active) > 0; m.Active {
		all = active
	}
	m.Attacked = slices.ContainsFunc(all, func(a Attack) bool { return !a.Manual })
	m.Own = !slices.ContainsFunc(all, func(a Attack) bool { return !a.Own })
}

func clock(t time.Time, zone *time.Location) string {
	return t.In(cmp.Or(zone, time.UTC)).Format("2006-01-02 15:04 MST")
}

// about is what a letter tells, as its mitigations are now. A mitigation whose place another one has taken is left out where there are others.
func about(l *letter, zone *time.Location) Mail {
	var all, current []report.Source
	ofID := make(map[string]*policy.Mitigation)
	for _, w := range l.notices {
		m := w.Mitigation
		id := fmt.Sprintf("M%d", m.ID)
		if ofID[id] != nil {
			continue
		}
		ofID[id] = m
		all = append(all, source(id, m))
		if m.End != policy.EndSuperseded {
			current = append(current, source(id, m))
		}
	}
	if len(current) > 0 {
		all = current
	}
	slices.SortStableFunc(all, func(a, b report.Source) int {
		return ofID[a.Mitigation.GetId()].Created.Compare(ofID[b.Mitigation.GetId()].Created)
	})
	c := report.Customer{ID: string(l.customer.ID), Name: l.customer.Name, Official: l.customer.Official}
	out := Mail{Customer: nameOf(l.customer), Over: !l.filtered, AttackOver: !l.filtered}
	for _, r := range report.ForCustomer("", c, time.Time{}, all).Mitigations {
		m := ofID[r.ID]
		a := Attack{
			ID: r.ID, Targets: r.Targets, Vector: r.Vector, Began: clock(r.Began, zone), End: string(m.End), Why: r.End,
			Action: actionCode(m.Action.Kind), Rules: r.Done, CutOff: m.TakesAll(), Provider: strings.Join(m.Action.Upstream(), ", "),
			Matches: r.Matches, Manual: r.Manual, Paused: r.Ended == nil && len(m.Rules) == 0, FalseAlarm: r.FalseAlarm,
		}
		// A mitigation keeps the name of its first vector, while its rules follow the attack.
		if vectors := l.incident.GetVectors(); len(vectors) > 1 && slices.Equal(l.incident.GetMitigations(), []string{r.ID}) {
			a.Vector = strings.ReplaceAll(strings.Join(vectors, ", "), "_", " ")
		}
		if _, a.Own = m.By.Scope(); r.Expires != nil {
			a.Expires = clock(*r.Expires, zone)
		}
		if a.Provider != "" && !a.CutOff { // a class of packets
			a.Action = "discard"
		}
		if r.Ended != nil {
			a.Ended = clock(*r.Ended, zone)
		}
		if len(a.Targets) > maxTargets {
			a.Targets, a.More = a.Targets[:maxTargets], len(a.Targets)-maxTargets
		}
		out.Over = out.Over && a.Ended != ""
		out.AttackOver = out.AttackOver && m.End == policy.EndAttackOver
		out.CutOff = out.CutOff || a.CutOff && a.Ended == ""
		out.Attacks = append(out.Attacks, a)
	}
	out.summarise(out.Attacks)
	out.addStatus(l.incident, zone)
	if n := len(out.Attacks); n > maxListed {
		out.Attacks, out.More = out.Attacks[:maxListed], n-maxListed
	}
	return out
}

// addStatus takes the status of the letter's incident, which may be nil.
func (m *Mail) addStatus(in *pb.Incident, zone *time.Location) {
	if in.GetKind() != pb.IncidentKind_INCIDENT_KIND_ATTACK || in.GetMark().GetNotAnAttack() || m.FalseAlarm {
		return
	}
	for _, a := range m.Attacks {
		if !slices.Contains(in.GetMitigations(), a.ID) { // the letter is about other incidents too
			return
		}
	}
	m.Status = in.GetStatus()
	if since := in.GetQuietSince(); since != nil && m.Status == incident.Over {
		m.QuietSince = clock(since.AsTime(), zone)
	}
}

// source is as much of a mitigation as a customer is told.
func source(id string, m *policy.Mitigation) report.Source {
	out := &pb.Mitigation{Id: id, Customer: string(m.Customer), Vector: string(m.Vector), Created: timestamppb.New(m.Created), Phase: "active", End: string(m.End)}
	out.Action = &pb.Action{Upstream: m.Action.Upstreams}
	out.Policy = m.Policy
	out.By = string(m.By)
	out.Expires = timestamppb.New(m.Expires)
	out.FalseAlarm = m.FalseAlarm
	if rate, ok := strings.CutPrefix(m.Action.String(), "rate "); ok {
		out.Action.Rate = rate
	}
	if len(m.Causes) > 0 {
		out.Causes = []*pb.Cause{{}} // that there is one is all that the customer learns
	}
	if m.Phase == policy.Over {
		out.Phase, out.EndedAt = "over", timestamppb.New(m.EndedAt)
	}
	for _, p := range m.Targets {
		out.Targets = append(out.Targets, p.String())
	}
	for _, p := range m.Cut.Pieces {
		out.Pieces = append(out.Pieces, p.String())
	}
	for i := range m.Rules {
		out.Rules = append(out.Rules, m.Rules[i].String())
	}
	for _, ev := range m.History {
		out.History = append(out.History, &pb.Event{At: timestamppb.New(ev.At), What: string(ev.What)})
	}
	if len(m.History) == 0 || m.History[0].What != policy.EventAsked {
		out.History = append([]*pb.Event{{At: out.GetCreated(), What: "started"}}, out.GetHistory()...)
	}
	return report.Source{Mitigation: out}
}

func actionCode(k attack.ActionKind) string {
	switch k {
	case attack.RateLimit, attack.RateLimitPackets:
		return "rate"
	case attack.Discard:
		return "discard"
	case attack.Redirect, attack.RedirectIP:
		return "redirect"
	case attack.Mark:
		return "mark"
	case attack.RTBH:
		return "rtbh"
	}
	return ""
}

func nameOf(c *inventory.Customer) string { return clean(cmp.Or(c.Name, string(c.ID)), maxName) }

// clean makes one line of a text, of at most so many characters.
func clean(s string, most int) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " ")
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}
