package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/policy/reason"
)

// Detector says how far a detection system is believed. One without a document is trusted fully.
type Detector struct {
	Name string // in its certificate
	// Trust, from 0 to 1, weighs the confidence of its signals; at 0 they confirm nothing.
	Trust float64
	Note  string
	// Detection is for all customers. Only the built-in detector reads it.
	Detection Detection `level:"5"`
}

// Ref returns the kind and the name of d.
func (d *Detector) Ref() DocumentRef { return DocumentRef{KindDetector, d.Name} }

// Validate reports what is wrong with the detector by itself.
func (d *Detector) Validate() []reason.Violation {
	c := checker{ref: d.Ref()}
	c.name("name", d.Name)
	if t := d.Trust; !(t >= 0 && t <= 1) { // NaN is refused too
		c.add("trust", fmt.Sprintf("%v is not from 0 to 1", t), "write a number such as 0.7, or leave it out for 1")
	}
	c.text("note", d.Note)
	c.detection(&d.Detection)
	return c.found
}
