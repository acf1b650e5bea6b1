//! Field ownership after a rollback, which Kubernetes records in `metadata.managedFields`.
//!
//! Helm's next server-side apply fails on a field that another manager owns, and never removes a field that nobody owns.
//! So whatever a rollback has restored must belong to the tool that applies the pod template.

use serde_json::Value;

/// Our name in `managedFields`.
pub const MANAGER: &str = "evenkeel";

/// The managers from `before` our patch. Those that apply the pod template also get the fields that we own `after` it.
pub fn return_fields(before: &Value, after: &Value) -> Vec<Value> {
    let ours = managers(after).iter().find(|entry| entry["manager"] == MANAGER);
    let mut entries = managers(before).to_vec();
    for entry in &mut entries {
        let has_template = !entry["fieldsV1"]["f:spec"]["f:template"].is_null();
        if let Some(ours) = ours
            && entry["operation"] == "Apply"
            && has_template
        {
            merge(&mut entry["fieldsV1"], &ours["fieldsV1"]);
        }
    }
    entries
}

fn managers(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().map_or(&[], Vec::as_slice)
}

/// The union of two field sets, which are trees of objects.
fn merge(fields: &mut Value, more: &Value) {
    let (Some(fields), Some(more)) = (fields.as_object_mut(), more.as_object()) else { return };
    for (name, children) in more {
        merge(fields.entry(name).or_insert_with(|| children.clone()), children);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn restored_fields_go_to_the_manager_that_applies_the_template() {
        let entry = |manager, operation, template| json!({ "manager": manager, "operation": operation, "fieldsV1": { "f:spec": { "f:template": template } } });
        let object = |entries: &[&Value]| json!({ "metadata": { "managedFields": entries } });
        let helm = entry("helm", "Apply", json!({ "f:spec": { "f:volumes": {} } }));
        let edit = entry("kubectl-edit", "Update", json!({ "f:metadata": {} }));
        let ours = entry(MANAGER, "Update", json!({ "f:spec": { "f:nodeSelector": {} } }));
        let returned = return_fields(&object(&[&helm, &edit]), &object(&[&edit, &ours]));
        let helm = entry("helm", "Apply", json!({ "f:spec": { "f:volumes": {}, "f:nodeSelector": {} } }));
        assert_eq!(returned, [helm, edit]);
    }
}
