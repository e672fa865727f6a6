package setup

import (
	"embed"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"text/template"

	"github.com/tidegate/tidegate/bgp/community"
)

//go:embed templates
var templates embed.FS

// parseTemplates returns the templates of the view's format. In their files, a backslash at the end
// of a line joins it with the next one.
func (v *view) parseTemplates() *template.Template {
	t := template.New("").Option("missingkey=error").Funcs(template.FuncMap{
		"name": func() string { return v.name }, "object": v.objectName,
		"add": func(a, b int) int { return a + b }, "mul": func(a, b int) int { return a * b },
		"join": join, "fields": strings.Fields,
		"birdName": birdName, "birdCommunity": birdCommunity, "birdAttribute": birdAttribute, "gobgpExtended": gobgpExtended,
		"junosUnit": junosUnit, "junosMember": junosMember, "junosMembers": junosMembers, "srosMember": srosMember,
	})
	continuation := regexp.MustCompile(`\\\n\t*`)
	for _, name := range []string{"common", "routemap", string(v.Format)} {
		text, _ := templates.ReadFile("templates/" + name + ".tmpl") // Every format has a file.
		template.Must(t.New(name).Parse(continuation.ReplaceAllString(string(text), "")))
	}
	return t
}

// objectName returns the name of the router's community object that holds a tag. It is also the
// name of the exportRule that has only this tag.
func (v *view) objectName(tag community.Community) string {
	return v.name + "-" + exportRule{Tags: communityList{tag}}.ID()
}

// texts formats each element of a slice.
func texts(slice any) (out []string) {
	for _, element := range reflect.ValueOf(slice).Seq2() {
		out = append(out, fmt.Sprint(element))
	}
	return out
}

// join formats the elements of a slice with a separator between them.
func join(separator string, slice any) string { return strings.Join(texts(slice), separator) }
