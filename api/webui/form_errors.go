package webui

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fieldErrors is the error of a form with invalid fields. It holds a message for each such field, by
// the field's name in the HTML form.
type fieldErrors map[string]string

// Error lists the fields with their messages.
func (e fieldErrors) Error() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(e)) {
		all = append(all, name+": "+e[name])
	}
	return strings.Join(all, "; ")
}

// add records err, unless it is nil, as the error of the named field.
func (e fieldErrors) add(name string, err error) {
	if err != nil {
		e[name] = err.Error()
	}
}

// isRefusal reports whether err means that a form was not applied because of what it asks for.
func isRefusal(err error) bool {
	_, invalid := errors.AsType[fieldErrors](err)
	return invalid || slices.Contains([]codes.Code{codes.InvalidArgument, codes.FailedPrecondition, codes.AlreadyExists}, status.Code(err))
}

// formState holds the values of a form and the reasons why it cannot be applied. A nil *formState
// is an empty form without errors.
type formState struct {
	values url.Values
	errors fieldErrors
	// problem is an error that concerns no single field.
	problem string
}

// newFormState assigns err, which may be nil, to the fields of a form with the given values.
func newFormState(values url.Values, err error) *formState {
	s := &formState{values: values, errors: fieldErrors{}}
	if invalid, ok := errors.AsType[fieldErrors](err); ok {
		s.errors = invalid
		return s
	}
	for _, detail := range status.Convert(err).Details() {
		v, ok := detail.(*pb.FieldViolation)
		if !ok {
			continue
		}
		text := asSentence(v.GetProblem()) + " " + asSentence(v.GetFix())
		if name := formFieldOf(v.GetField(), values); values.Has(name) {
			s.errors[name] = cmp.Or(s.errors[name], text)
		} else {
			s.problem = cmp.Or(s.problem, text)
		}
	}
	if len(s.errors) == 0 && s.problem == "" {
		s.problem = status.Convert(err).Message()
	}
	return s
}

// formFieldOf returns the name of the form field from which a field of an API request comes. The
// argument path is that field's path, such as "targets[0]" or "action.rate".
func formFieldOf(path string, values url.Values) string {
	if i := strings.IndexAny(path, ".["); i >= 0 {
		path = path[:i]
	}
	if path == "action" {
		// The field for an action's argument has the name of that action.
		if do := values.Get("do"); values.Has(do) {
			return do
		}
		return "do"
	}
	renamed := map[string]string{
		"targets": "target", "sources": "source", "customers": "customer", "lifetime": "life",
		"starts": "start", "expires": "end", "max_bits_per_second": "rate",
	}
	return cmp.Or(renamed[path], path)
}

// field holds the data with which a template renders one field of a form.
type field struct {
	ID, Name, Label, Value, Error string
}

// Field returns the field with the given name, which is also its element's ID.
func (s *formState) Field(name string) field {
	f := field{ID: name, Name: name}
	if s != nil {
		f.Value, f.Error = s.values.Get(name), asSentence(s.errors[name])
	}
	return f
}

// Reason returns the field "reason" with the given element ID and label.
func (s *formState) Reason(id, label string) field {
	f := s.Field("reason")
	f.ID, f.Label = id, label
	return f
}

// Checked reports whether the checkbox with the given name and value is checked.
func (s *formState) Checked(name, value string) bool {
	return s != nil && slices.Contains(s.values[name], value)
}

// Invalid returns the names of the fields that have an error.
func (s *formState) Invalid() []string { return slices.Sorted(maps.Keys(s.errors)) }

// WithErrorsOf returns a copy of s that also has the field errors of other, which may be nil.
func (s *formState) WithErrorsOf(other *formState) *formState {
	out := &formState{values: s.values, errors: maps.Clone(s.errors), problem: s.problem}
	if other != nil {
		maps.Copy(out.errors, other.errors)
	}
	return out
}

// writeRefusedForm shows page p again after its form f was refused with the given error. The form
// keeps its values, and each error appears beside its field.
func (d *Desk) writeRefusedForm(w http.ResponseWriter, p *page, f *form, refusal error) {
	state := newFormState(f.PostForm, refusal)
	r := f.Clone(f.Context())
	r.URL = &url.URL{Path: strings.Replace(p.path, "{id}", f.PathValue("id"), 1)}
	if f.PostForm.Has("back") {
		_, r.URL.RawQuery, _ = strings.Cut(f.returnURL(""), "?")
	} else if p.static {
		// Such pages preview what their query selects, under the names of the form's fields.
		r.URL.RawQuery = f.PostForm.Encode()
	}
	data, errData := d.collectPageData(r.Context(), p, f.user, r)
	t, errTemplate := p.parse(func(action string) *formState {
		if action != f.URL.Path {
			return nil
		}
		return state
	})
	if errData != nil || errTemplate != nil {
		d.writeErrorPage(w, f.Request, f.user, refusal)
		return
	}
	data.Refusal = cmp.Or(state.problem, "Correct the marked field.")
	data.FocusesField = len(state.errors) > 0
	d.writePage(w, f.Request, http.StatusConflict, t, data)
}
