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

	"github.com/tidegate/tidegate/api/scope"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed templates
var builtinTemplates embed.FS

const (
	templateExtension = ".tmpl"
	// DefaultLanguage is the language of emails if neither the customer's document nor the node's
	// config file specifies one.
	DefaultLanguage = "en"
	// maxListed limits the mitigations or links that an email lists, and maxTargets the targets of
	// each mitigation. maxName limits the length of a name, in characters.
	maxListed, maxTargets, maxName = 20, 10, 80
	// maxTemplateBytes is the maximum size of a template file.
	maxTemplateBytes = 256 << 10
)

// Mail is the data for the templates of emails about mitigations. It names no person or customer
// other than the recipient.
type Mail struct {
	Customer string   // the customer's name
	Attacks  []Attack // at most 20, oldest first
	More     int      // number of mitigations not listed
	// Over is true if all these mitigations have ended, and the customer has no other active one.
	Over bool
	// AttackOver is true if Over is true and each mitigation ended because its attack was no longer
	// reported.
	AttackOver bool
	// CutOff is true if an active mitigation discards all traffic to some of the customer's
	// addresses.
	CutOff bool
	// Active is true if some of the mitigations are active. The fields Attacked and Own then
	// describe only the active ones.
	Active bool
	// Attacked is true if some of the mitigations respond to an attack.
	Attacked bool
	// Own is true if the customer requested all of the mitigations.
	Own bool
	// FalseAlarm is true if all of the mitigations were false alarms.
	FalseAlarm bool
	// Status is the incident's status: needs_you, protected, checking, watching or over. It is
	// empty unless all listed mitigations belong to one attack incident that was not a false alarm.
	Status string
	// QuietSince is the time when the attack stopped. It is empty if the attack continues, or if
	// flow samples do not show its end.
	QuietSince string
}

// Attack describes one mitigation in a Mail. Despite the name, the mitigation need not respond to
// an attack. Times are in the time zone of the config file.
type Attack struct {
	ID      string   // mitigation ID, such as "M17"
	Targets []string // at most 10
	More    int      // number of targets not listed
	// Vector is the attack vector, such as "dns amplification". It is empty if the vector is
	// unknown.
	Vector string
	Began  string
	Ended  string // empty if the mitigation has not ended
	// End is the code for why the mitigation ended, such as attack-over, expired, withdrawn,
	// superseded or nothing-left.
	End string
	Why string // the reason for the end, in English
	// Action is "rate", "discard", "redirect", "mark" or "rtbh".
	Action string
	// Rules describes the action of the rules, such as "rate 60Mbps".
	Rules  string
	CutOff bool // true if the targets receive nothing
	// Provider names the providers that discard the traffic, such as "transit-a". It is empty if
	// the operator's own routers do.
	Provider string
	// Matches lists up to 10 of the rules' matches, such as "proto udp sport 53". It is empty if
	// the rules match all packets.
	Matches []string
	// Manual is true if the customer requested the mitigation, or if an operator did without naming
	// an attack.
	Manual bool
	Own    bool // true if the customer requested it
	// Paused is true if the mitigation has not ended, but currently has no rules.
	Paused bool
	// Expires is the expiry time of an active manual mitigation. It is empty if the mitigation has
	// ended, or lasts as long as the attack.
	Expires string
	// FalseAlarm is true if the mitigation was withdrawn because the traffic was legitimate.
	FalseAlarm bool
}

// Text holds the subject of an email, without a line ending, and its body.
type Text struct{ Subject, Body string }

// Texts holds the email templates: for mitigations, for the use of link addresses, and for attacked
// links.
type Texts struct{ attacks, links, linkAttack templates }

// templates holds the templates for one kind of email, by language.
type templates struct {
	all map[string]*template.Template
	// builtin holds tidegate's own templates, which are the fallback if one of the operator's
	// fails.
	builtin  map[string]*template.Template
	language string // language for customers without one
}

// LoadTemplates loads the built-in templates and then the operator's, which add to them or override
// them. The operator's templates are files named LANGUAGE.tmpl in dir and in its subdirectories
// "links" and "link-attack". If dir is "", only the built-in templates are used. Each template is
// validated with sample data. The argument language is the default for customers who specify none.
func LoadTemplates(dir, language string) (*Texts, error) {
	var t Texts
	var err error
	language = cmp.Or(language, DefaultLanguage)
	if t.attacks, err = readTemplates("templates", dir, language, mitigationMailSamples()); err != nil {
		return nil, err
	}
	if t.attacks.all[language] == nil {
		return nil, fmt.Errorf("there is no template for the language %q: create %s, or choose another language",
			language, filepath.Join(dir, language+templateExtension))
	}
	folder := func(name string) string {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); dir == "" || errors.Is(err, fs.ErrNotExist) {
			return ""
		}
		return path
	}
	if t.links, err = readTemplates("templates/links", folder("links"), language, linkMailSamples()); err == nil {
		t.linkAttack, err = readTemplates("templates/link-attack", folder("link-attack"), language, linkAttackSamples())
	}
	return &t, err
}

// readTemplates loads the built-in templates from the embedded directory that the first argument
// names. It then loads the operator's templates from dir, unless dir is "".
func readTemplates[M any](ours, dir, language string, samples []M) (templates, error) {
	t := templates{all: make(map[string]*template.Template), language: language}
	own, err := fs.Sub(builtinTemplates, ours)
	if err != nil {
		return t, fmt.Errorf("cannot read templates: %w", err)
	}
	if err := addTemplates(t.all, own, "", samples); err != nil {
		return t, err
	}
	t.builtin = maps.Clone(t.all)
	if dir != "" {
		err = addTemplates(t.all, os.DirFS(dir), dir, samples)
	}
	return t, err
}

// addTemplates parses each template file in the given file system, validates it with the sample
// data, and stores it in the map under its language. The argument dir is used in error messages.
func addTemplates[M any](all map[string]*template.Template, files fs.FS, dir string, samples []M) error {
	names, err := fs.Glob(files, "*"+templateExtension)
	if err != nil || len(names) == 0 {
		_, err = fs.ReadDir(files, ".")
		return errors.Join(fmt.Errorf("there is no template such as en%s in %q", templateExtension, dir), err)
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		info, err := fs.Stat(files, name)
		if err == nil && info.Size() > maxTemplateBytes {
			err = fmt.Errorf("the file has %d bytes; the maximum is %d", info.Size(), maxTemplateBytes)
		}
		var data []byte
		if err == nil {
			data, err = fs.ReadFile(files, name)
		}
		if err != nil {
			return fmt.Errorf("cannot read template %q: %w", path, err)
		}
		text := strings.ReplaceAll(string(strict.DecodeUnicode(data)), "\r\n", "\n")
		one, err := template.New(name).Funcs(template.FuncMap{"list": func(l []string) string { return strings.Join(l, ", ") }}).Parse(text)
		if err != nil {
			return fmt.Errorf("cannot use template %q: %w", path, err)
		}
		for _, m := range samples {
			if _, err := executeTemplate(one, m); err != nil {
				return fmt.Errorf("cannot use template %q: %w", path, err)
			}
		}
		all[strings.TrimSuffix(name, templateExtension)] = one
	}
	return nil
}

// executeTemplate executes a template with data m, and splits the output into the subject and the
// body.
func executeTemplate(one *template.Template, m any) (Text, error) {
	var b strings.Builder
	if err := one.Execute(&b, m); err != nil {
		return Text{}, err
	}
	first, body, _ := strings.Cut(strings.TrimLeft(b.String(), "\n"), "\n")
	subject, ok := strings.CutPrefix(first, "Subject:")
	subject = cleanLine(subject, 200)
	body = strings.Trim(body, "\n") + "\n"
	if !ok || subject == "" || strings.TrimSpace(body) == "" {
		return Text{}, errors.New("the output must begin with a line \"Subject: …\", followed by a body")
	}
	return Text{subject, body}, nil
}

// forLanguage returns the template for a language. It falls back to the configured default
// language, and then to DefaultLanguage.
func (t *templates) forLanguage(language string) *template.Template {
	for _, l := range []string{language, t.language, DefaultLanguage} {
		if one := t.all[l]; one != nil {
			return one
		}
	}
	return nil // This is not reached, because the built-in templates include DefaultLanguage.
}

// render renders an email in a customer's language. If the operator's template fails although it
// passed validation, render logs the error and uses the built-in template.
func (t *templates) render(language string, m any, log *slog.Logger) Text {
	one := t.forLanguage(language)
	out, err := executeTemplate(one, m)
	if err == nil {
		return out
	}
	log.Error("email template failed; using the built-in template", "template", one.Name(), "error", err)
	ours := t.builtin[language]
	if ours == nil {
		ours = t.builtin[DefaultLanguage]
	}
	if out, err = executeTemplate(ours, m); err != nil {
		log.Error("cannot render email", "error", err)
	}
	return out
}

// renderMail renders the subject and body of l with the templates for its kind.
func (t *Texts) renderMail(s *policy.State, l *customerMail, zone *time.Location, log *slog.Logger) Text {
	if l.link != nil && l.link.Kind == record.LetterAttack {
		return t.linkAttack.render(l.customer.Mail.Language, linkAttackMailData(s, l, zone), log)
	}
	if l.link != nil {
		return t.RenderLinkMail(s, l.customer, l.link.Kind, log)
	}
	return t.attacks.render(l.customer.Mail.Language, mitigationMailData(s, l, zone), log)
}

// Preview returns the addresses at which a customer would receive email, and two sample emails: one
// for the start of a mitigation and one for its end.
func (t *Texts) Preview(c *pb.Customer) (to []string, texts []Text, err error) {
	d := &inventory.Customer{
		ID: inventory.CustomerID(c.GetId()), Name: c.GetName(), Contacts: c.GetContacts(), Mail: inventory.Mail{To: c.GetMail().GetTo()},
	}
	for _, m := range mitigationMailSamples()[:2] {
		m.Customer = customerName(d)
		if len(c.GetOfficial()) > 0 {
			m.Attacks[0].Targets = c.GetOfficial()[:1]
		}
		text, err := executeTemplate(t.attacks.forLanguage(c.GetMail().GetLanguage()), m)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot render email: %w", err)
		}
		texts = append(texts, text)
	}
	return d.MailTo(), texts, nil
}

// mitigationMailSamples returns sample data for validating the templates about mitigations. Preview
// uses the first two entries.
func mitigationMailSamples() []Mail {
	a := Attack{
		ID: "M1", Targets: []string{"192.0.2.1/32"}, Vector: "dns amplification", Began: "2026-12-01 03:02 UTC", Action: "rate", Rules: "rate 60Mbps",
		Matches: []string{"proto udp sport 53", "proto udp frag any:is-fragment"},
	}
	over := a
	over.Ended = "2026-12-01 04:10 UTC"
	over.End = string(record.EndAttackOver)
	over.Why = "the attack was over"
	out := []Mail{{Attacks: []Attack{a}}, {Attacks: []Attack{over}, Over: true, AttackOver: true}}
	for _, action := range []string{"discard", "redirect", "mark", "rtbh", "rate"} {
		withdrawn := over
		a.Action = action
		a.CutOff = action == "rtbh"
		a.Vector = ""
		a.More = 3
		withdrawn.Action = action
		withdrawn.End = string(record.EndWithdrawn)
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
		out[i].setSummaryFields(out[i].Attacks)
	}
	return out
}

// setSummaryFields sets the fields FalseAlarm, Active, Attacked and Own, on which the subject and
// the first sentence depend.
func (m *Mail) setSummaryFields(all []Attack) {
	m.FalseAlarm = len(all) > 0 && !slices.ContainsFunc(all, func(a Attack) bool { return !a.FalseAlarm })
	active := slices.DeleteFunc(slices.Clone(all), func(a Attack) bool { return a.Ended != "" })
	m.Active = len(active) > 0
	if m.Active {
		all = active
	}
	m.Attacked = slices.ContainsFunc(all, func(a Attack) bool { return !a.Manual })
	m.Own = !slices.ContainsFunc(all, func(a Attack) bool { return !a.Own })
}

func formatTime(t time.Time, zone *time.Location) string {
	return t.In(cmp.Or(zone, time.UTC)).Format("2006-01-02 15:04 MST")
}

// mitigationMailData returns the template data for an email, from the current state of its
// mitigations. Mitigations that were superseded are omitted, unless the email has no others.
func mitigationMailData(s *policy.State, l *customerMail, zone *time.Location) Mail {
	view := scope.New(s, l.customer.ID)
	var all, current []report.Source
	ofID := make(map[string]*record.Mitigation)
	for _, w := range l.notices {
		m := w.Mitigation
		id := fmt.Sprintf("M%d", m.ID)
		if ofID[id] != nil {
			continue
		}
		ofID[id] = m
		source := report.Source{Mitigation: view.Mitigation(m)}
		all = append(all, source)
		if m.End != record.EndSuperseded {
			current = append(current, source)
		}
	}
	if len(current) > 0 {
		all = current
	}
	slices.SortStableFunc(all, func(a, b report.Source) int {
		return ofID[a.Mitigation.GetId()].Created.Compare(ofID[b.Mitigation.GetId()].Created)
	})
	c := report.Customer{ID: string(l.customer.ID), Name: l.customer.Name, Official: l.customer.Official}
	out := Mail{Customer: customerName(l.customer), Over: !l.hasActiveMitigation, AttackOver: !l.hasActiveMitigation}
	for _, r := range report.ForCustomer("", c, time.Time{}, all).Mitigations {
		m := ofID[r.ID]
		a := Attack{
			ID: r.ID, Targets: r.Targets, Vector: r.Vector, Began: formatTime(r.Began, zone), End: string(m.End), Why: r.End,
			Action: actionCode(m.Action.Kind), Rules: r.Done, CutOff: r.CutOff, Provider: strings.Join(m.Action.Upstream(), ", "),
			Matches: r.Matches, Manual: r.Manual, Paused: r.Ended == nil && len(m.Rules) == 0, FalseAlarm: r.FalseAlarm,
		}
		// A mitigation keeps the name of its first vector, while its rules follow the attack.
		if vectors := l.incident.GetVectors(); len(vectors) > 1 && slices.Equal(l.incident.GetMitigations(), []string{r.ID}) {
			a.Vector = strings.ReplaceAll(strings.Join(vectors, ", "), "_", " ")
		}
		_, a.Own = m.By.Scope()
		if r.Expires != nil {
			a.Expires = formatTime(*r.Expires, zone)
		}
		if m.Action.Divert {
			a.Action = "redirect"
			a.Provider = ""
		}
		if a.Provider != "" && !a.CutOff { // The provider discards only some packets, such as NTP responses.
			a.Action = "discard"
		}
		if r.Ended != nil {
			a.Ended = formatTime(*r.Ended, zone)
		}
		if len(a.Targets) > maxTargets {
			a.Targets, a.More = a.Targets[:maxTargets], len(a.Targets)-maxTargets
		}
		out.Over = out.Over && a.Ended != ""
		out.AttackOver = out.AttackOver && m.End == record.EndAttackOver
		out.CutOff = out.CutOff || a.CutOff && a.Ended == ""
		out.Attacks = append(out.Attacks, a)
	}
	out.setSummaryFields(out.Attacks)
	out.addStatus(l.incident, zone)
	if n := len(out.Attacks); n > maxListed {
		out.Attacks, out.More = out.Attacks[:maxListed], n-maxListed
	}
	return out
}

// addStatus sets m.Status and m.QuietSince from the email's incident, which may be nil.
func (m *Mail) addStatus(in *pb.Incident, zone *time.Location) {
	if in.GetKind() != pb.IncidentKind_INCIDENT_KIND_ATTACK || in.GetMark().GetNotAnAttack() || m.FalseAlarm {
		return
	}
	for _, a := range m.Attacks {
		if !slices.Contains(in.GetMitigations(), a.ID) {
			// The email also covers other incidents, so one status would be misleading.
			return
		}
	}
	m.Status = in.GetStatus()
	if since := in.GetQuietSince(); since != nil && m.Status == incident.Over {
		m.QuietSince = formatTime(since.AsTime(), zone)
	}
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

func customerName(c *inventory.Customer) string {
	return cleanLine(cmp.Or(c.Name, string(c.ID)), maxName)
}

// cleanLine collapses white space and unprintable characters in s into single spaces, and truncates
// the result to maxRunes characters.
func cleanLine(s string, maxRunes int) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " ")
	if r := []rune(s); len(r) > maxRunes {
		return string(r[:maxRunes-1]) + "…"
	}
	return s
}
