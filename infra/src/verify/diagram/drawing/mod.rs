//! Draws a `scene` as SVG. It knows nothing about AWS or the checks.
//!
//! `layout` places the boxes, and `wires` connects them. `boxes` draws the network, and `captions` the text around it.
//! `canvas` writes the elements, and `style.css` has their light and dark colours.

mod boxes;
mod canvas;
mod captions;
mod layout;
pub(super) mod scene;
mod wires;

use self::canvas::Canvas;
use self::layout::Layout;
use self::scene::Scene;

/// Returns an SVG document without scripts, links or external resources.
pub(super) fn draw(scene: &Scene) -> String {
    let layout = Layout::of(scene);
    let mut canvas = Canvas::default();

    // Later elements cover earlier ones.
    boxes::draw_areas(&mut canvas, scene, &layout);
    wires::draw_lines(&mut canvas, scene, &layout);
    boxes::draw_cards(&mut canvas, scene, &layout);
    wires::draw_labels(&mut canvas, scene, &layout);

    captions::draw_header(&mut canvas, scene, layout.vpc);
    let height = captions::draw_footer(&mut canvas, scene, layout.vpc);
    canvas.finish(&format!("The network of {}: {}", scene.title, scene.subtitle), layout.width, height)
}
