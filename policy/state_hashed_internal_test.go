package policy

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/record"
)

// TestHashedFieldsAreOrderedAndValidated checks that PlacesOf returns the original fields in the
// listed order, followed by the fields with a level tag in declaration order, and that it panics on
// an invalid list or tag.
func TestHashedFieldsAreOrderedAndValidated(t *testing.T) {
	t.Parallel()
	type good struct {
		Name, Weight string
		Left         string `json:"-"`
		Note         string `level:"3"`
		own          string
		Contact      string `level:"3,Person"`
	}
	want := []FieldPlace{{Number: 1, Index: 1, Name: "Trust"}, {Number: 2, Index: 0, Name: "Name"}, {Number: 3, Index: 3, Name: "Note", Level: 3}, {Number: 4, Index: 5, Name: "Person", Level: 3}}
	if got := PlacesOf(good{own: ""}, "Trust=Weight Name"); !slices.Equal(got, want) {
		t.Errorf("PlacesOf = %+v, want %+v", got, want)
	}
	for _, row := range []struct {
		name  string
		order fieldOrder
		want  string
	}{
		{"a removed field", fieldOrder{good{}, "Name Gone Weight"}, "has no field Gone: keep it, since old logs have it"}, // removing it would shift the later fields
		{"a new field without a level", fieldOrder{struct{ Name, Note string }{}, "Name"}, "Note has no valid level tag: add `level:\"9\"`"},
		{"a level that is no number", fieldOrder{struct {
			Note string `level:"new"`
		}{}, ""}, "Note has no valid level"},
		{"a level that had no new fields", fieldOrder{struct {
			Note string `level:"2"`
		}{}, ""}, "Note has no valid level"},
		{"a level that there is not yet", fieldOrder{struct {
			Note string `level:"99"`
		}{}, ""}, "a newer level must first be declared in policy/level.go"},
		{"a new name that is empty", fieldOrder{struct {
			Note string `level:"3,"`
		}{}, ""}, "Note has no valid level"},
		{"a new field before old ones", fieldOrder{struct {
			Note string `level:"3"`
			Name string
		}{}, "Name"}, "Note is new: move it to the end of the struct"},
		{"a level for an old field", fieldOrder{struct {
			Name string `level:"3"`
		}{}, "Name"}, "Name is part of the original log format: remove its level tag"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			defer func() {
				if said := fmt.Sprint(recover()); !strings.Contains(said, row.want) {
					t.Errorf("PlacesOf panicked with %q, want it to contain %q", said, row.want)
				}
			}()
			PlacesOf(row.order.zeroValue, row.order.fields)
		})
	}
}

// TestOnlySetFieldsRaiseClusterLevel checks that a field with a level tag raises the required
// cluster level only if it is set, including inside slices and structs.
func TestOnlySetFieldsRaiseClusterLevel(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name  string
		value any
		want  Level
	}{
		{"not used", &record.Token{Name: "fnm"}, LevelFirst},
		{"used", &record.Token{Name: "fnm", Person: "alice"}, LevelRelease},
		{"in a list", []record.Token{{Name: "fnm"}, {Person: "alice"}}, LevelRelease},
		{"within a struct", PutToken{record.Token{Person: "alice"}}, LevelRelease},
	} {
		if got := levelOfFields(reflect.ValueOf(row.value)); got != row.want {
			t.Errorf("%s: levelOfFields = %d, want %d", row.name, got, row.want)
		}
	}
}
