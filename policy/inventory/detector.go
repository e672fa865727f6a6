package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/policy/reason"
)

// Detector is the document that specifies how much a detection system is trusted. A detector
// without a document is fully trusted.
type Detector struct {
	Name string // as in the detector's certificate
	// Trust is the weight, from 0 to 1, of the confidence in the detector's signals. At 0, its
	// signals confirm nothing.
	Trust float64
	Note  string
	// Detection holds the default detection settings for all customers. Only the built-in detector
	// reads it.
	Detection Detection `level:"5"`
}

// Ref returns the kind and the name of d.
func (d *Detector) Ref() DocumentRef { return DocumentRef{KindDetector, d.Name} }

// Validate returns the violations in the Detector document, without consulting other documents.
func (d *Detector) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	if t := d.Trust; !(t >= 0 && t <= 1) { // The negated comparison also rejects NaN.
		c.addViolation("trust", fmt.Sprintf("%v is not between 0 and 1", t), "write a number such as 0.7, or omit trust for the default of 1")
	}
	c.validateText("note", d.Note)
	c.validateDetection(&d.Detection)
	return c.violations
}
