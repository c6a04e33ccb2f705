"""Steps that the browser tests of pages with tables and dialogs share."""

from playwright.sync_api import expect

from tests.lab.web.support_web import barriers


def open_dialog(page, button):
    page.get_by_role("button", name=button, exact=True).click()
    return page.get_by_role("dialog")


def row_action(page, row, action):
    """Choose from a row's menu, and return the dialog that may open."""
    page.get_by_role("button", name=f"Actions: {row}", exact=True).click()
    page.get_by_role("menuitem", name=action, exact=True).click()
    return page.get_by_role("dialog")


def fill(dialog, values):
    """Set fields by label: a text fills an input, a bool a check box, a list selects an option."""
    for label, value in values.items():
        if isinstance(value, bool):
            dialog.get_by_role("checkbox", name=label, exact=True).set_checked(value)
        elif isinstance(value, list):
            dialog.get_by_role("combobox", name=label, exact=True).select_option(value)
        else:
            inputs = dialog.get_by_role("textbox", name=label, exact=True)
            inputs.or_(dialog.get_by_role("combobox", name=label, exact=True)).fill(value)


def submit(dialog, button):
    dialog.get_by_role("button", name=button, exact=True).click()
    expect(dialog).to_have_count(0)


def table_row(page, table, text):
    return page.get_by_role("grid", name=table, exact=True).get_by_role("row").filter(has_text=text)


def check_layout(visitor, name):
    """Take pictures at both widths, and check that the page fits and is accessible."""
    problems = barriers(visitor.page)
    assert not problems, problems
    visitor.pictures(name)


def look_at(visitor, name):
    """Check the layout, and take a picture in dark mode as well."""
    check_layout(visitor, name)
    visitor.page.emulate_media(color_scheme="dark")
    visitor.picture(f"{name}-dark")
    assert barriers(visitor.page) == []
    visitor.page.emulate_media(color_scheme="light")
