//! The views of release 0.2.0 render as their extended successors, without the additions.

use maud::Markup;

use super::{Page, Visit};
use crate::view::{
    Agent, AgentItem, AgentPage, AgentRow, Framework, FrameworkPage, List, Overview, OverviewPage, Task, TaskItem,
    TaskPage, TaskRow,
};

macro_rules! render_as {
    ($view:ty, $extend:expr) => {
        impl Page for $view {
            fn title(&self) -> String {
                $extend(self.clone()).title()
            }

            fn content(&self, visit: &Visit<'_>) -> Markup {
                $extend(self.clone()).content(visit)
            }
        }
    };
}

render_as!(Overview, OverviewPage::from);
render_as!(Agent, AgentPage::from);
render_as!(Framework, FrameworkPage::from);
render_as!(Task, TaskPage::from);
render_as!(List<AgentRow>, |list: Self| list.map(AgentItem::from));
render_as!(List<TaskRow>, |list: Self| list.map(TaskItem::from));
